package sample

import "testing"

func TestPass(t *testing.T) { t.Log("chatter") }

func TestSkip(t *testing.T) {
	for _, name := range []string{"green", "black"} {
		t.Run(name, func(t *testing.T) {
			t.Log("chatter")
			t.Skip("no teapot")
		})
	}
}

func TestFail(t *testing.T) { t.Error("wrong answer") }

func TestCrash(t *testing.T) {
	go func() { panic("broken") }()
	select {}
}
