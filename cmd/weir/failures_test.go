package main_test

import (
	"net/http"
	"strings"
	"testing"
)

//test:slow
func TestStatusShowsFailures(t *testing.T) {
	t.Parallel()
	p := startAsync(t, "functions:\n"+loggingFunction(t, "f", newRequestLog(t), nil, scaledToZero)+catFunction("unused"))
	p.get("/function/f?status=500").check(t, http.StatusInternalServerError)
	p.get("/function/f?status=404").check(t, http.StatusNotFound)
	p.get("/function/f").check(t, http.StatusOK)
	p.request("POST", "/async-function/f", "").check(t, http.StatusAccepted)
	p.Until("all requests are counted", func() bool {
		return strings.Contains(p.get("/system/function/f").text, `"failures":{"requests":4,"failed":1,`)
	})
	c := newTerminal(t, p.Dir)
	c.run("status", 0, `^f +1/1 +4 +25% `, `^unused +0/0 +0 +- `)
	c.run("status f", 0, `^Failed: +25% \(1 of 4\) .* ago; see weir logs f$`)
	c.run("status f -o json", 0, `"share": 0.25`)
}
