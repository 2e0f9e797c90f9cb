import java.sql.DriverManager;
import java.sql.SQLException;

/** Prints what pgjdbc reports for a statement: java Insert.java URL STATEMENT query|socket|commit SECONDS. */
class Insert {
    public static void main(String[] arguments) throws Exception {
        var connection = DriverManager.getConnection(arguments[0], System.getenv("PGUSER"), System.getenv("PGPASSWORD"));
        var statement = connection.createStatement();
        String mode = arguments[2];
        int seconds = Integer.parseInt(arguments[3]);
        if (mode.equals("query")) statement.setQueryTimeout(seconds);
        if (mode.equals("socket")) connection.setNetworkTimeout(Runnable::run, 1000 * seconds);
        connection.setAutoCommit(!mode.equals("commit"));
        try {
            statement.executeUpdate(arguments[1]);
            if (mode.equals("commit")) connection.commit();
            var warning = mode.equals("commit") ? connection.getWarnings() : statement.getWarnings();
            System.out.print(warning == null ? "success" : "warning " + warning.getSQLState());
        } catch (SQLException error) {
            System.out.print("error " + error.getSQLState());
        }
    }
}
