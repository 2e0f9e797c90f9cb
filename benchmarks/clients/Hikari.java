import com.zaxxer.hikari.HikariConfig;
import com.zaxxer.hikari.HikariDataSource;
import java.net.URI;
import java.sql.Connection;
import java.sql.PreparedStatement;
import java.sql.SQLException;

/** The Java client of the table: Hikari default|tuned, with DATABASE_URL set. An attempt is not retried. */
class Hikari {
    public static void main(String[] arguments) throws Exception {
        boolean tuned = arguments[0].equals("tuned");
        URI url = new URI(System.getenv("DATABASE_URL"));
        String options = tuned ? "?connectTimeout=3&socketTimeout=30&tcpKeepAlive=true" : "";
        HikariConfig config = new HikariConfig();
        config.setJdbcUrl("jdbc:postgresql://" + url.getHost() + ":" + url.getPort() + url.getPath() + options);
        config.setUsername(url.getUserInfo().split(":")[0]);
        config.setPassword(url.getUserInfo().split(":")[1]);
        HikariDataSource pool = new HikariDataSource(config);
        for (int number = 0; ; number++) {
            try (Connection connection = pool.getConnection();
                    PreparedStatement insert = connection.prepareStatement("INSERT INTO orders VALUES (?, ?)")) {
                insert.setString(1, "HikariCP " + arguments[0]);
                insert.setInt(2, number);
                insert.executeUpdate();
                System.out.println("ok");
            } catch (SQLException error) {
                String state = String.valueOf(error.getSQLState());
                if (tuned && (state.startsWith("08") || state.equals("25006"))) {
                    pool.getHikariPoolMXBean().softEvictConnections();
                }
                System.out.println("fail " + error.getMessage().replace('\n', ' '));
            }
            Thread.sleep(200);
        }
    }
}
