import java.sql.Connection;
import java.sql.DriverManager;
import java.sql.PreparedStatement;
import java.sql.SQLException;
import java.util.UUID;

/** Commits an order every 100 ms, through failovers: java -cp postgresql.jar App.java, with libpq's variables set. */
class App {
    // A retry has to write, or it would not wait for a synchronous standby; DO NOTHING is not enough.
    static final String INSERT = "INSERT INTO orders (id) VALUES (?) ON CONFLICT (id) DO UPDATE SET id = excluded.id";
    // Unlike setQueryTimeout, socketTimeout never reports an unreplicated commit as a success.
    static final String URL = String.format(
            "jdbc:postgresql://%s:%s/%s?connectTimeout=3&socketTimeout=30&tcpKeepAlive=true",
            System.getenv("PGHOST"), System.getenv("PGPORT"), System.getenv("PGDATABASE"));
    static Connection connection;

    public static void main(String[] arguments) throws Exception {
        for (UUID order = UUID.randomUUID(); ; Thread.sleep(100)) {
            if (commit(order)) order = UUID.randomUUID();
        }
    }

    /** Returns whether the order is stored. If not, it keeps its key, because an unanswered commit may have succeeded. */
    static boolean commit(UUID order) throws SQLException {
        try {
            if (connection == null) {
                connection = DriverManager.getConnection(URL, System.getenv("PGUSER"), System.getenv("PGPASSWORD"));
            }
            try (PreparedStatement insert = connection.prepareStatement(INSERT)) {
                insert.setObject(1, order);
                insert.executeUpdate();
                if (insert.getWarnings() != null) throw insert.getWarnings(); // the commit may have been cancelled
                System.out.println("ok " + order);
                return true;
            }
        } catch (SQLException error) {
            if (String.valueOf(error.getSQLState()).matches("(22|23|42).*")) throw error; // the statement is invalid
            System.out.println("fail " + error.getMessage());
            if (connection != null) connection.abort(Runnable::run);
            connection = null;
            return false;
        }
    }
}
