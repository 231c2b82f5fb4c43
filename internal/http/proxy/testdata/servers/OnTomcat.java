import jakarta.servlet.http.*;
import org.apache.catalina.startup.Tomcat;

// Like Spring Boot, it sends no Server header and a short error page.
public class OnTomcat {
    public static void main(String[] args) throws Exception {
        var tomcat = new Tomcat();
        tomcat.setPort(Integer.parseInt(System.getenv("PORT")));
        tomcat.getConnector().setProperty("address", "127.0.0.1");
        var context = tomcat.addContext("", null);
        Tomcat.addServlet(context, "path", new HttpServlet() {
            protected void service(HttpServletRequest request, HttpServletResponse response) throws java.io.IOException {
                response.getWriter().print(request.getRequestURI());
            }
        });
        context.addServletMappingDecoded("/", "path");
        var valve = new org.apache.catalina.valves.ErrorReportValve();
        valve.setShowReport(false);
        valve.setShowServerInfo(false);
        tomcat.getHost().getPipeline().addValve(valve);
        tomcat.start();
        tomcat.getServer().await();
    }
}
