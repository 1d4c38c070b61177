// Batches, generated keys, a savepoint, a cursor and metadata through pgjdbc. The argument is a JDBC URL.
import java.sql.*;

public class Main {
    public static void main(String[] arguments) throws SQLException {
        try (Connection connection = DriverManager.getConnection(arguments[0], "postgres", "")) {
            connection.setAutoCommit(false);
            Statement statement = connection.createStatement();
            statement.execute("CREATE TABLE lamps (id serial PRIMARY KEY, name text UNIQUE)");
            connection.commit();

            PreparedStatement insert =
                connection.prepareStatement("INSERT INTO lamps (name) VALUES (?)", Statement.RETURN_GENERATED_KEYS);
            for (String name : "a b c d e f".split(" ")) {
                insert.setString(1, name);
                insert.addBatch();
            }
            insert.executeBatch();
            print(insert.getGeneratedKeys(), "id");

            Savepoint savepoint = connection.setSavepoint();
            try {
                insert.setString(1, "a");
                insert.execute();
            } catch (SQLException error) {
                System.out.println(error.getSQLState());
                connection.rollback(savepoint);
            }
            connection.commit();

            statement.setFetchSize(2);
            print(statement.executeQuery("SELECT name FROM lamps ORDER BY id DESC"), "name");
            print(connection.getMetaData().getIndexInfo(null, "public", "lamps", true, true), "INDEX_NAME");
        }
    }

    static void print(ResultSet rows, String column) throws SQLException {
        var line = new java.util.StringJoiner(" ");
        while (rows.next()) {
            line.add(rows.getString(column));
        }
        System.out.println(line);
    }
}
