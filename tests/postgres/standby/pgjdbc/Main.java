// Prints whether each targetServerType leads pgjdbc to a standby. The arguments are JDBC URLs with several hosts.
import java.sql.*;

public class Main {
    public static void main(String[] urls) throws SQLException {
        for (String url : urls) {
            for (String type : "any primary secondary preferPrimary preferSecondary".split(" ")) {
                String chosen = url + "?hostRecheckSeconds=0&targetServerType=" + type;
                try (Connection connection = DriverManager.getConnection(chosen, "postgres", "")) {
                    ResultSet rows = connection.createStatement().executeQuery("SELECT pg_is_in_recovery()");
                    rows.next();
                    System.out.println(type + " " + rows.getString(1));
                }
            }
        }
    }
}
