import com.sun.net.httpserver.HttpServer;
import java.io.ByteArrayOutputStream;
import java.io.FileOutputStream;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetSocketAddress;

/** An app of bench/many_apps.go. */
public class App {
    static final String NAME = System.getenv("APP");
    static final ByteArrayOutputStream WRITES = new ByteArrayOutputStream();

    public static void main(String[] args) throws IOException {
        Runtime.getRuntime().addShutdownHook(new Thread(App::save));
        var text = (NAME + " " + System.getenv("RELEASE") + " " + ProcessHandle.current().pid()).getBytes();
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(System.getenv("PORT"))), 0);
        server.createContext("/", exchange -> {
            WRITES.write(exchange.getRequestBody().readAllBytes());
            exchange.sendResponseHeaders(200, text.length);
            try (var body = exchange.getResponseBody()) {
                body.write(text);
            }
        });
        server.start();
    }

    static void save() {
        try (var file = new FileOutputStream(NAME + ".saved", true)) {
            WRITES.writeTo(file);
        } catch (IOException e) {
            throw new UncheckedIOException(e);
        }
    }
}
