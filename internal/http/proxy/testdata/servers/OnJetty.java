import javax.servlet.http.*;
import org.eclipse.jetty.server.*;

public class OnJetty {
    public static void main(String[] args) throws Exception {
        var server = new Server(new java.net.InetSocketAddress("127.0.0.1", Integer.parseInt(System.getenv("PORT"))));
        server.getConnectors()[0].getConnectionFactory(HttpConnectionFactory.class).getHttpConfiguration().setSendServerVersion(false);
        server.setHandler(new org.eclipse.jetty.server.handler.AbstractHandler() {
            public void handle(String path, Request base, HttpServletRequest request, HttpServletResponse response) throws java.io.IOException {
                base.setHandled(true);
                response.getWriter().print(path);
            }
        });
        server.start();
    }
}
