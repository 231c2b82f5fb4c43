package mask

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
)

const id = "abcdefghijklmnopqrstuvw234-1z"

var secrets = map[string]string{
	"/?token=S&a=1&X-Amz-Signature=S&apiKey=S":                           "/?token=…&a=1&X-Amz-Signature=…&apiKey=…",
	"/?user%5Bpassword%5D=S&sig=S&key=&b":                                "/?user%5Bpassword%5D=…&sig=…&key=&b",
	`Get "http://h/ready?key=S": EOF`:                                    `Get "http://h/ready?key=…": EOF`,
	"app --api-key  S --port 1 -secret=S&S x":                            "app --api-key  … --port 1 -secret=… x",
	`app --password 'S S' --token="S\" S" x`:                             `app --password … --token=… x`,
	`HF_TOKEN=S redis --requirepass S\ S`:                                `HF_TOKEN=… redis --requirepass …`,
	"postgres://u:S@S@h:1/db and redis://:S/S@h/0":                       "postgres://u:…@h:1/db and redis://:…@h/0",
	"nats://S@a:1,nats://u:S@b":                                          "nats://…@a:1,nats://u:…@b",
	`--config {"api_key":"S \" S","n":1, "token": "S"}`:                  `--config {"api_key":"…","n":1, "token": "…"}`,
	`["{\"api_key\":\"S\\\"S\",\"n\":\"1\"}" "x"]`:                       `["{\"api_key\":\"…\",\"n\":\"1\"}" "x"]`,
	`curl -H 'Authorization: Bearer S.S' -H "Authorization: Basic S=" x`: `curl -H 'Authorization: Bearer …' -H "Authorization: Basic …" x`,
	"app u:S@tcp(h:3306)/db --dsn=u:S@S=@h/db":                           "app u:…@tcp(h:3306)/db --dsn=u:…@h/db",
	"/?jwt=S&a=1":                          "/?jwt=…&a=1",
	"/async-call/S/result?wait=1":          "/async-call/…/result?wait=1",
	"/status?id=" + id + "&a [" + id + "]": "/status?id=…&a […]",
}

var harmless = []string{
	"", "/", "/search?keywords=shoes&page=2", "/keys/token/a-b", "the key is missing", "app --no-token --port 1", "app --key ",
	"llama --max-tokens 5 --tokenizer t --key-file /k", "use --password-stdin < file",
	"http://h:80/@a http://[::1]:80/@a https://h/a:b@c unix:///a@b",
	`{"max_tokens":"5","key":1}`, "Basic usage", "app:1.2@sha256:ab mailto:a@b a@b:c npm:", "GET /a:b@c",
	"/?at=12:30&to=ann@x.org /s?q=from:ann@x.org /f?resource=acct:ann@x.org from=2026-01-01T10:00:00Z&to=a@b npm:left-pad@1.3.0",
}

func TestSecrets(t *testing.T) {
	for text, want := range secrets {
		if got := Secrets(text); got != want || Secrets(got) != got {
			t.Errorf("%s: got %s, then %s; want %s", text, got, Secrets(got), want)
		}
	}
	for _, text := range harmless {
		if got, allocs := Secrets(text), testing.AllocsPerRun(10, func() { Secrets(text) }); got != text || allocs > 0 {
			t.Errorf("%s: got %s with %v allocations", text, got, allocs)
		}
	}
}

func TestCommand(t *testing.T) {
	args := []string{"env", "KEY=S S", "--password", `S "S`, "--no-key", "--token=S S", "-c", "KEY=S app --key 'S S' x", "a://u:S@h"}
	const want = `["env" "KEY=…" "--password" "…" "--no-key" "--token=…" "-c" "KEY=… app --key … x" "a://u:…@h"]`
	if got := fmt.Sprintf("%q", Command(args)); got != want || Secrets(got) != got || args[1] != "KEY=S S" {
		t.Errorf("got %s, then %s, from %q", got, Secrets(got), args)
	}
}

func FuzzSecrets(f *testing.F) {
	for text := range secrets {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if got := Secrets(text); got != text && !strings.Contains(got, placeholder) {
			t.Errorf("%q became %q", text, got)
		}
		Command(strings.Fields(text))
		u := url.URL{Scheme: "http", User: url.UserPassword("u", "S"+text), Host: "h", RawQuery: "token=S" + url.QueryEscape(text) + "&a=1"}
		if got := Secrets(u.String()); got != "http://u:…@h?token=…&a=1" {
			t.Errorf("%s became %s", &u, got)
		}
	})
}

func BenchmarkNoSecret(b *testing.B) {
	for _, uri := range []string{"/", "/api/v1/orders/12345?page=2&sort=created-at"} {
		b.Run(fmt.Sprint(len(uri)), func(b *testing.B) {
			for b.Loop() {
				Secrets(uri)
			}
		})
	}
}
