package programs_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/weir-run/weir/test/support/programtest"
)

// dirWith returns a new directory on a disk with one file.
func dirWith(t *testing.T, name, text string) string {
	t.Helper()
	dir, err := os.MkdirTemp("/var/tmp", "hibernate")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { os.RemoveAll(dir) })
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return dir
}

// hibernating is an fwatchdog whose handler hibernates. That listens on port.
type hibernating struct {
	*programtest.Watchdog
	t    *testing.T
	port int
}

func startHibernating(t *testing.T, dir, command string, env ...string) hibernating {
	t.Helper()
	cmd, port := exec.Command(programtest.BuildFwatchdog(t)), programtest.FreePort(t)
	cmd.Dir = dir
	return hibernating{programtest.StartWatchdogBy(t, cmd, append([]string{
		"mode=http", "fprocess=sh -c 'exec " + command + "'", fmt.Sprint("PORT=", port), fmt.Sprint("upstream_url=http://127.0.0.1:", port),
		"handler_sleep=hibernate", "hibernate_dir=" + dir, "healthcheck_interval=0", "max_memory=off",
	}, env...)...).Ready(), t, port}
}

// statusAndBody returns the error in their place if there is one.
func statusAndBody(url string) string {
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: programtest.WaitTimeout}
	r, err := client.Get(url)
	if err != nil {
		return err.Error()
	}
	defer r.Body.Close()
	body, _ := io.ReadAll(r.Body)
	return fmt.Sprint(r.StatusCode, " ", string(body))
}

func (w hibernating) metric(name string) (value float64) {
	_, rest, _ := strings.Cut(statusAndBody(w.MetricsURL), "\n"+name+" ")
	fmt.Sscan(rest, &value)
	return value
}

func (w hibernating) hibernations(result string) int {
	return int(w.metric(`watchdog_handler_hibernations_total{result="` + result + `"}`))
}

func (w hibernating) waitHibernated() {
	w.t.Helper()
	programtest.Eventually(w.t, "the handler hibernates", func() bool {
		if w.Exited() || strings.Contains(w.Log.String(), "cannot hibernate") {
			w.t.Fatal("the handler has ended, and does not hibernate")
		}
		return w.metric("watchdog_handler_hibernated_bytes") > 0
	})
}

// survivesCycles needs a handler that responds with "ok" and how much work it has done in the background.
func (w hibernating) survivesCycles() {
	t, cycles := w.t, programtest.Rounds(10, 100, 1000)
	processes := programtest.Descendants(w.Pid())
	var first, work, canceled int
	request := func() {
		before, got := work, statusAndBody(w.URL)
		if _, err := fmt.Sscanf(got, "200 ok %d", &work); err != nil || work < before {
			t.Fatalf("after %d hibernations and the work %d: %s", w.hibernations("ok"), before, got)
		}
	}
	request()
	first = work
	for round := 0; w.hibernations("ok") < cycles; round++ {
		if round%4 == 0 {
			before := w.hibernations("ok")
			time.Sleep(rand.N(60 * time.Millisecond)) // aims at the way down
			status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", processes[0].Pid))
			if request(); !strings.Contains(string(status), "TracerPid:\t0\n") && w.hibernations("ok") == before {
				canceled++
			}
		}
		_ = syscall.Kill(processes[0].Pid, syscall.SIGSTOP)
		_ = syscall.Kill(processes[0].Pid, syscall.SIGCONT)
		w.waitHibernated()
		request()
	}
	t.Logf("%d hibernations, %d more canceled, %d units of work", w.hibernations("ok"), canceled, work-first)
	if work-first < cycles || processes[0].Gone() || w.hibernations("refused")+w.hibernations("lost") > 0 {
		t.Error("the same process must have worked through all cycles, with no refusal")
	}
}

// A thread moves money and blobs all the time, so most hibernations come in the middle of a transaction.
const sqliteServer = `
import hashlib, http.server, os, random, sqlite3, threading, time
lock, work, databases = threading.Lock(), 0, []
for name, journal in (":memory:", "memory"), ("wal.db", "wal"), ("plain.db", "delete"):
    db = sqlite3.connect(name, check_same_thread=False)
    db.create_function("digest", 1, lambda data: hashlib.sha1(data).digest())
    assert db.execute("pragma journal_mode=" + journal).fetchone() == (journal,)
    db.executescript("""pragma synchronous=off; create table t (id integer primary key, money, data, sum);
        create index by_money on t (money); create index by_sum on t (sum);
        with recursive n(i) as (select 1 union all select i+1 from n where i < 500) insert into t select i, 100, randomblob(900), 0 from n;
        update t set sum = digest(data);""")
    databases.append(db)

def change():
    global work
    while True:
        for db in databases:
            with lock, db:
                for amount in 7, -7:
                    data = os.urandom(random.randint(1, 5000))
                    db.execute("update t set money = money + ?, data = ?, sum = digest(?) where id = ?", (amount, data, data, random.randint(1, 500)))
                work += 1
        time.sleep(0.0005)

class Check(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        with lock:
            found = [db.execute("pragma integrity_check").fetchall() + db.execute("select sum(money), sum(sum = digest(data)) from t").fetchall() for db in databases]
        self.send_response(200)
        self.end_headers()
        self.wfile.write((f"ok {work}" if writer.is_alive() and found == 3 * [[("ok",), (50000, 500)]] else repr(found)).encode())

writer = threading.Thread(target=change, daemon=True)
writer.start()
http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Check).serve_forever()
`

func TestHibernationKeepsSQLiteIntact(t *testing.T) {
	t.Parallel()
	startHibernating(t, dirWith(t, "app.py", sqliteServer), "/usr/bin/python3 app.py", "handler_idle_timeout=20ms").survivesCycles()
}

// Two threads replace parts of a graph all the time, so that the collector and the compiler are at work.
const allocatingServer = `
import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import java.util.*;
import java.util.concurrent.atomic.*;

public class App {
    record Node(long[] data, int hash, Node next) {}
    static final AtomicReferenceArray<Node> lists = new AtomicReferenceArray<>(500);
    static final AtomicLong work = new AtomicLong();

    static void check(Node n) {
        for (; n != null; n = n.next) if (Arrays.hashCode(n.data) != n.hash) throw new Error("wrong memory");
    }

    static void allocate() {
        for (var random = new SplittableRandom(); ; work.incrementAndGet()) {
            Node list = null;
            for (int i = 0; i < 20; i++) {
                long[] data = random.longs(random.nextInt(100)).toArray();
                list = new Node(data, Arrays.hashCode(data), list);
            }
            check(lists.getAndSet(random.nextInt(lists.length()), list));
        }
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, e) -> { e.printStackTrace(); Runtime.getRuntime().halt(1); });
        for (int i = 0; i < 2; i++) new Thread(App::allocate).start();
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(System.getenv("PORT"))), 0);
        server.createContext("/", exchange -> {
            for (int i = 0; i < lists.length(); i++) check(lists.get(i));
            exchange.sendResponseHeaders(200, 0);
            exchange.getResponseBody().write(("ok " + work).getBytes());
            exchange.close();
        });
        server.start();
    }
}
`

func TestHibernationKeepsAnAllocatingJVMIntact(t *testing.T) {
	t.Parallel()
	dir := dirWith(t, "App.java", allocatingServer)
	shellIn(t, dir, "java -m jdk.compiler/com.sun.tools.javac.Main App.java")
	startHibernating(t, dir, "java -XX:+UseG1GC -Xmx20m App", "handler_idle_timeout=20ms").survivesCycles()
}
