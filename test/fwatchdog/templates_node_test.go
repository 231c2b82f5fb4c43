package fwatchdog_test

import (
	"bytes"
	"compress/gzip"
	"compress/zlib"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/weir-run/weir/bench/cgroup"
	"github.com/weir-run/weir/test/support/programtest"
)

// nodeTemplateWith returns the Node template with one file in place of its example.
func nodeTemplateWith(t *testing.T, file, text string, env ...string) *image {
	t.Helper()
	function := withHandler(t, "node")
	if err := os.Remove(function.path("function/handler.js")); err != nil {
		t.Fatal(err)
	}
	writeFile(t, function.path("function/"+file), text)
	function.env = append(function.env, env...)
	return function
}

// nodeResults returns the value of the expression in the request.
const nodeResults = `
const fs = require("node:fs"), http = require("node:http"), zlib = require("node:zlib"), { Readable, Stream } = require("node:stream");
async function* chunks(...all) { for (const chunk of all) yield typeof chunk === "function" ? await chunk() : chunk }
const fail = () => { throw new Error("the stream has failed") };
const gate = Promise.withResolvers();
const packed = http.createServer((_, r) => r.setHeader("Content-Encoding", "gzip").end(zlib.gzipSync("unpacked"))).listen(0, "127.0.0.1");
module.exports = async (event, context) => eval(event.query.code ?? event.body);
`

//test:slow
func TestNodeTemplateResults(t *testing.T) {
	t.Parallel()
	w, _ := nodeTemplateWith(t, "handler.js", nodeResults).start(t)
	const text, binary = "Content-Type: text/plain; charset=utf-8", "Content-Type: application/octet-stream"
	for _, c := range []struct {
		expression   string
		status       int
		body, header string
	}{
		{`new Response("wrong key", {status: 401})`, 401, "wrong key", "Content-Length: 9"},
		{`Response.redirect("http://x/", 302)`, 302, "", "Location: http://x/"},
		{`new Response(null, {headers: {"Content-Length": "5"}})`, 200, "", ""},
		{`context.status(403).headers({"X-One": "1"}).succeed(Response.json([]))`, 403, "[]", "X-One: 1"},
		{`fetch("http://127.0.0.1:" + packed.address().port)`, 200, "unpacked", "Content-Encoding: "},
		{`new Blob(["a", "b"], {type: "x/y"})`, 200, "ab", "Content-Type: x/y"},
		{`new Uint8Array([97]).buffer`, 200, "a", binary},
		{`new DataView(new Uint8Array([97, 98]).buffer, 1)`, 200, "b", binary},
		{`context.succeed(Promise.resolve("late"))`, 200, "late", text},
		{`context.succeed({then: (resolve) => resolve("rows")})`, 200, "rows", text},
		{`fs.createReadStream(__filename)`, 200, nodeResults, binary},
		{`ReadableStream.from(["a", "b"])`, 200, "ab", text},
		{`chunks("é", "", Buffer.from("b"))`, 200, "éb", text},
		{`(function* () { yield "a"; yield "b" })()`, 200, "ab", text},
		{`context.status(202).succeed(chunks())`, 202, "", ""},
		{`context.status(204).succeed(chunks("a"))`, 204, "", ""},
		{`context.headers({"Content-Length": 2}).succeed(chunks("a", "b"))`, 200, "ab", "Content-Length: 2"},
		{`context.headers(new Headers({"X-One": "1"})).succeed("a")`, 200, "a", "X-One: 1"},
		{`context.headers({"Content-Type": "text/html; charset=ISO-8859-1"}).succeed("é")`, 200, "é", "Content-Type: text/html; charset=utf-8"},
		{`context.succeed("x".repeat(4e6)); throw new Error("afterwards")`, 200, strings.Repeat("x", 4e6), ""},
		{`context.status(504).succeed({error: new DOMException("late")})`, 504, `{"error":{}}`, ""},
		{`({page: [1], async *[Symbol.asyncIterator]() {}})`, 200, `{"page":[1]}`, ""},
		{`({empty: {}, none: new Map(), at: new Date(0), text: "{}"})`, 200, `{"empty":{},"none":{},"at":"1970-01-01T00:00:00.000Z","text":"{}"}`, ""},
	} {
		t.Run(c.expression, func(t *testing.T) {
			exchange{"POST", "/", c.expression, "text/plain", c.status, c.body, c.header}.check(t, w)
		})
	}
	cookies := w.do("POST", "/", `new Response("", {headers: [["Set-Cookie", "a=1"], ["Set-Cookie", "b=2"]]})`).Header["Set-Cookie"]
	if !slices.Equal(cookies, []string{"a=1", "b=2"}) {
		t.Errorf("the cookies are %q", cookies)
	}
	w.do("POST", "/", `void setImmediate(() => context.status(403).succeed())`)
	w.WaitLog("this response is lost")
}

//test:slow
func TestNodeTemplateRefusesWhatItCannotSend(t *testing.T) {
	t.Parallel()
	w, _ := nodeTemplateWith(t, "handler.js", nodeResults).start(t)
	for expression, reason := range map[string]string{
		`new Map([[1, 2]])`:                         "the result cannot be sent, because JSON has no form for this: Map",
		`({tags: new Set([1])})`:                    "field tags cannot be sent",
		`({user: Promise.resolve(1)})`:              "field user cannot be sent",
		`new URLSearchParams("a=1")`:                "no form for this: URLSearchParams",
		`({file: fs.createReadStream(__filename)})`: "no form for this: ReadStream",
		`throw null`:                                "null\n",
		`new Error("returned")`:                     "Error: returned",
		`fail`:                                      "a function cannot be sent",
		`new Stream()`:                              "not async iterable",
		`Response.error()`:                          "the status 0 cannot be sent",
		`context.status(101).succeed()`:             "the status 101 cannot be sent",
		`context.succeed(Promise.reject("no"))`:     "no\n",
		`fs.createReadStream("/missing")`:           "ENOENT",
		`chunks(fail)`:                              "the stream has failed",
		`chunks({})`:                                "must produce strings or bytes",

		`const r = new Response("a"); r.text(); r`:                                  "its body has been read",
		`new Response("é", {headers: {"Content-Length": "1"}})`:                     "longer than its Content-Length",
		`context.headers({"Content-Length": 1}).succeed(chunks("a", "b"))`:          "longer than its Content-Length",
		`context.headers({"X-Bad": "\n"}).succeed(fs.createReadStream("/missing"))`: "ERR_INVALID_CHAR",
	} {
		exchange{"POST", "/", expression, "text/plain", 500, "the function failed\n", ""}.check(t, w)
		w.WaitLog(reason)
	}
	w.wantMetric("watchdog_handler_crashes_total", 0)
}

//test:slow
func TestNodeTemplateAbortsAFailedStream(t *testing.T) {
	t.Parallel()
	function := nodeTemplateWith(t, "handler.js", nodeResults)
	for _, expression := range []string{
		`chunks("begin\n", () => gate.promise, fail)`,
		`new Response(ReadableStream.from(chunks("begin\n", () => gate.promise, fail)), {headers: {"Transfer-Encoding": "chunked"}})`,
		`context.headers({"Content-Length": 1e6}).succeed(chunks("begin\n".padEnd(5e5), () => gate.promise))`,
		`context.succeed(chunks("begin\n", () => new Promise(() => {}))); gate.promise.then(fail)`,
	} {
		w, _ := function.start(t)
		r, err := client.Post(w.URL, "text/plain", strings.NewReader(expression))
		if err != nil {
			t.Fatal(err)
		}
		w.do("POST", "/", `gate.resolve("more")`)
		if body, err := io.ReadAll(r.Body); !strings.HasPrefix(string(body), "begin\n") || err == nil {
			t.Errorf("%s: %q, %v; want the first chunk and an error", expression, body, err)
		}
		r.Body.Close()
	}
}

//test:slow
func TestNodeTemplateStopsAStreamWhenItsClientLeaves(t *testing.T) {
	t.Parallel()
	w, _ := nodeTemplateWith(t, "handler.js", nodeResults).start(t)
	for name, expression := range map[string]string{
		"generator":   `(async function* () { try { for (;;) yield "begin\n" } finally { STOP } })()`,
		"web stream":  `new ReadableStream({start(c) { c.enqueue("begin\n") }, cancel() { STOP }})`,
		"Response":    `new Response(new ReadableStream({start(c) { c.enqueue("begin\n") }, cancel() { STOP }}))`,
		"Node stream": `new Readable({construct(done) { this.push("begin\n"); done() }, read() {}, destroy(_, done) { STOP; done() }})`,
	} {
		c := w.send(rawPost("/", "1", strings.Replace(expression, "STOP", `console.log("stopped `+name+`")`, 1)))
		c.waitLine("begin")
		c.Close()
		w.WaitLog("stopped " + name)
	}
	w.do("HEAD", "/", `new ReadableStream({pull(c) { c.enqueue("a") }, cancel() { console.log("stopped at HEAD") }})`)
	w.WaitLog("stopped at HEAD")
	if w.logLines("Error") > 0 {
		t.Error("a client that leaves has caused an error in the log")
	}
}

//test:slow
func TestNodeTemplateWaitsForASlowClient(t *testing.T) {
	t.Parallel()
	w, _ := nodeTemplateWith(t, "handler.js", nodeResults).start(t)
	c := w.send(rawPost("/", "1", `(function* () { for (globalThis.mib = 0; ; mib++) yield "begin\n".padEnd(2 ** 20) })()`))
	c.waitLine("begin")
	// Each request lets the generator go on, if nothing holds it back.
	var produced int
	for range 200 {
		fmt.Sscan(w.do("POST", "/", "mib").body, &produced)
	}
	if produced > 64 {
		t.Errorf("the generator has produced %d MiB for a client that does not read", produced)
	}
}

func packWith[W io.WriteCloser](newWriter func(io.Writer) W, text string) string {
	var packed bytes.Buffer
	w := newWriter(&packed)
	io.WriteString(w, text)
	w.Close()
	return packed.String()
}

//test:slow
func TestNodeTemplateBodies(t *testing.T) {
	t.Parallel()
	function := nodeTemplateWith(t, "handler.js", `module.exports = ({ body, headers, query }) =>
		query.count ? [Object.keys(body).length, Object.keys(query).length] : [body, headers["content-encoding"] ?? 0]`, "max_body=0.5Mi")
	w, _ := function.start(t)
	const form, isJSON = "application/x-www-form-urlencoded", "application/json"
	packed := packWith(gzip.NewWriter, `{"a":"é"}`)
	for _, c := range []struct {
		contentType, encoding, body string
		status                      int
		want                        string // event.body as JSON
	}{
		{"text/plain; charset=iso-8859-1", "", "caf\xe9", 200, `"café"`},
		{`text/plain; Charset="Shift_JIS"`, "", "\x93\xfa", 200, `"日"`},
		{"text/plain; charset=UTF-16", "", "\xfe\xff\x00\xe9", 200, `"é"`},
		{"text/plain; charset=UTF-16", "", "\xff\xfe\xe9\x00", 200, `"é"`},
		{"text/plain; charset=klingon", "", "a", 415, ""},
		{"text/plain", "", "caf\xe9", 400, ""},
		{"", "", "\xff", 200, `{"type":"Buffer","data":[255]}`},
		{isJSON, "", "\xef\xbb\xbf[1]", 200, `[1]`},
		{isJSON, "", "\"\xe9\"", 400, ""},
		{isJSON, "", "[" + strings.Repeat("{},", mib/8) + "{}]", 413, ""},
		{form, "", "a=1&a=2&a=3&&b&c=%C3%A9+%2B%zz%4=&user[name]=é&__proto__=x&toString=y", 200,
			`{"a":["1","2","3"],"b":"","c":"é +%zz%4=","user[name]":"é","__proto__":"x","toString":"y"}`},
		{form + "; charset=iso-8859-1", "", "%E9=\xe9", 200, `{"é":"é"}`},
		{form, "", "a=%E9", 400, ""},
		{form, "", "charset=windows-1252&name=J%F6rg", 200, `{"charset":"windows-1252","name":"Jörg"}`},
		{form, "", "charset=windows-1252&name=J%C3%B6rg", 200, `{"charset":"windows-1252","name":"Jörg"}`},
		{isJSON + "; charset=ISO-8859-1", "", `"Zoë"`, 200, `"Zoë"`},
		{isJSON + "; charset=ISO-8859-1", "", "\"Zo\xeb\"", 200, `"Zoë"`},
		{isJSON + "; charset=binary", "", `"Zoë"`, 200, `"Zoë"`},
		{isJSON + "; charset=utf-16le", "", "1\x00", 200, `1`},
		{"text/plain; charset=us-ascii", "", "Zoë", 200, `"Zoë"`},
		{"text/csv", "", "\ufeffa", 200, "\"\ufeffa\""},
		{isJSON, "gzip", packed, 200, `{"a":"é"}`},
		{"text/plain", "GZIP", packed + packed, 200, `"{\"a\":\"é\"}{\"a\":\"é\"}"`},
		{"text/plain", "deflate", packWith(zlib.NewWriter, "a"), 200, `"a"`},
		{"text/plain", "br", "\x0b\x00\x80a\x03", 200, `"a"`},
		{"text/plain", "gzip", packed[:len(packed)-9], 400, ""},
		{"text/plain", "compress", "a", 415, ""},
		{"text/plain", "gzip", packWith(gzip.NewWriter, strings.Repeat("a", mib/2)), 200, `"` + strings.Repeat("a", mib/2) + `"`},
		{"text/plain", "gzip", packWith(gzip.NewWriter, strings.Repeat("a", mib/2+1)), 413, ""},
	} {
		r := w.do("POST", "/", c.body, "Content-Type: "+c.contentType, "Content-Encoding: "+c.encoding)
		want := "[" + c.want + ",0]"
		if c.encoding == "" {
			want = "[" + c.want + `,""]`
		}
		if r.StatusCode != c.status || c.status == 200 && r.body != want {
			t.Errorf("%s %s %.40q: %d %.120s, want %d %.120s", c.contentType, c.encoding, c.body, r.StatusCode, r.body, c.status, want)
		}
	}
	wantBody(t, w.do("POST", "/", "[1]", "Content-Type: "+isJSON, "Content-Encoding: UTF-8"), `[[1],"UTF-8"]`)
	wantBody(t, w.do("POST", "/", "a", "Content-Type: x/y", "Content-Encoding: snappy"), `[{"type":"Buffer","data":[97]},"snappy"]`)
	var fields []string
	for i := range 1500 {
		fields = append(fields, fmt.Sprintf("the-price-%d=5", i))
	}
	many := strings.Join(fields, "&")
	wantBody(t, w.do("POST", "/?count=1&"+many, many, "Content-Type: "+form), "[1500,1501]")

	function.env = append(function.env, "RAW_BODY=true")
	w, _ = function.start(t)
	wantBody(t, w.do("POST", "/", "a", "Content-Type: "+isJSON, "Content-Encoding: gzip"), `[{"type":"Buffer","data":[97]},"gzip"]`)
}

const nodeFetchHandler = `
interface App { name: string, fetch(request: Request): Promise<unknown> }
export default {
  name: "app",
  async fetch(request: Request) {
    switch (new URL(request.url).pathname) {
      case "/text": return "no Response";
      case "/form": return new Response((await request.formData()).get("file"));
      case "/wait":
        console.log("waiting");
        await new Promise((resolve) => request.signal.addEventListener("abort", resolve));
        return new Response(new ReadableStream({ cancel() { console.log("aborted and canceled") } }));
      default: return Response.json([this.name, request.method, request.url, request.headers.get("X-One"), await request.text()]);
    }
  },
} satisfies App;
`

//test:slow
func TestNodeTemplateCallsFetch(t *testing.T) {
	t.Parallel()
	w, _ := nodeTemplateWith(t, "handler.ts", nodeFetchHandler).start(t)
	wantBody(t, w.do("GET", "//a%2Fb?q=1", "", "Host: shop", "X-One: 1"), `["app","GET","http://shop//a%2Fb?q=1","1",""]`)
	wantBody(t, w.do("PUT", "/", packWith(gzip.NewWriter, "é"), "Host: shop", "Content-Encoding: gzip"), `["app","PUT","http://shop/",null,"é"]`)
	const upload = "--b\r\nContent-Disposition: form-data; name=\"file\"; filename=\"a\"\r\n\r\n\xff\x00\r\n--b--\r\n"
	wantBody(t, w.do("POST", "/form", upload, "Content-Type: multipart/form-data; boundary=b"), "\xff\x00")
	wantStatus(t, w.do("GET", "/text", ""), 500)
	w.WaitLog("fetch must return a Response")

	c := w.send(rawHead("GET", "/wait", "1"))
	w.WaitLog("waiting")
	c.Close()
	w.WaitLog("aborted and canceled")
}

//test:slow
func TestNodeTemplateLoadsEachExtension(t *testing.T) {
	t.Parallel()
	for file, text := range map[string]string{
		"handler.cjs":      `module.exports = { fetch: () => new Response("ok") }`,
		"handler.cts":      `module.exports = (): string => "ok"`,
		"handler.mts":      `const text: string = await "ok"; export default () => text`,
		"handler.ts":       `const text: string = await "ok"; export default () => text`,
		"handler/index.js": `module.exports = () => "ok"`,
	} {
		function := nodeTemplateWith(t, "unused.js", "")
		mkdir(t, filepath.Dir(function.path("function/"+file)))
		writeFile(t, function.path("function/"+file), text)
		w, _ := function.start(t)
		wantBody(t, w.do("GET", "/", ""), "ok")
	}
}

// Node's fetch and zlib would delay each start.
//
//test:slow
func TestNodeTemplateLoadsOnlyWhatTheHandlerNeeds(t *testing.T) {
	t.Parallel()
	w, _ := nodeTemplateWith(t, "handler.js", `module.exports = () => process.moduleLoadList.filter((name) => /deps\/undici|amaro|NativeModule zlib/.test(name))`).start(t)
	for range 2 {
		wantBody(t, w.do("POST", "/", "{}", "Content-Type: application/json"), "[]")
	}
}

// The largest bodies that the image's max_body admits fit into 256 MiB, and larger ones get 413.
//
//test:slow
func TestNodeTemplateSurvivesLargeBodies(t *testing.T) {
	needsExactMemory(t)
	function := withHandler(t, "node")
	port := fmt.Sprint(programtest.FreePort(t))
	env := append(slices.Clone(function.env), "fprocess=node "+function.path("index.js"), "http_port="+port, "upstream_url=http://127.0.0.1:"+port)
	w := startLimited(t, cgroup.Limits{Memory: 256 * mib}, env...)
	const limit, isJSON = 8 * mib, "Content-Type: application/json"
	array := func(item string, size int) string { return "[" + strings.Repeat(item+",", size/(len(item)+1)-1) + "0]" }
	records := array(`{"name":"€","price":1.5,"tags":["a"]}`, limit)
	var form strings.Builder
	for i := 0; form.Len() < limit-20; i++ {
		fmt.Fprintf(&form, "price%d=5&", i)
	}
	wantStatus(t, w.do("POST", "/", records, isJSON), 200)
	wantStatus(t, w.send(rawChunked("/", "1", records, isJSON)).response(), 200)
	wantStatus(t, w.do("POST", "/", packWith(gzip.NewWriter, records), isJSON, "Content-Encoding: gzip"), 200)
	wantStatus(t, w.do("POST", "/", form.String(), "Content-Type: application/x-www-form-urlencoded"), 200)
	wantStatus(t, w.do("POST", "/", array("{}", limit), isJSON), 413)
	wantStatus(t, w.do("POST", "/", strings.Repeat(packWith(gzip.NewWriter, records), 40), isJSON, "Content-Encoding: gzip"), 413)
	wantStatus(t, w.send(rawHead("POST", "/", "2", fmt.Sprint("Content-Length: ", limit+1))).response(), 413)
	wantNoKill(t, w.cgroup)
}
