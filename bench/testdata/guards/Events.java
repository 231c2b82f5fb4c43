import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.util.concurrent.Executors;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;

/** A server with an event stream. Its heap grows as other requests fill a cache of 64 MiB. */
public class Events {
    public static void main(String[] args) throws IOException {
        var cache = new byte[8][];
        var requests = new AtomicInteger();
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(args[0])), 0);
        server.createContext("/events", exchange -> {
            exchange.getResponseHeaders().set("Content-Type", "text/event-stream");
            exchange.sendResponseHeaders(200, 0);
            try (var body = exchange.getResponseBody()) {
                while (true) {
                    body.write("data: tick\n\n".getBytes());
                    body.flush();
                    LockSupport.parkNanos(200_000_000);
                }
            }
        });
        server.createContext("/", exchange -> {
            cache[requests.getAndIncrement() % cache.length] = new byte[8 << 20];
            var text = "done\n".getBytes();
            exchange.sendResponseHeaders(200, text.length);
            try (var body = exchange.getResponseBody()) {
                body.write(text);
            }
        });
        server.setExecutor(Executors.newCachedThreadPool());
        server.start();
    }
}
