import io.debezium.embedded.Connect;
import io.debezium.engine.DebeziumEngine;
import io.debezium.engine.spi.OffsetCommitPolicy;
import java.util.Properties;
import org.apache.kafka.connect.data.Struct;

/** Takes a host, a port, a database and an id. Prints the ids of the changes up to that one, saves its offset, and halts. */
public class Main {
    public static void main(String[] arguments) {
        Properties settings = new Properties();
        settings.put("name", "reader");
        settings.put("topic.prefix", "reader");
        settings.put("connector.class", "io.debezium.connector.postgresql.PostgresConnector");
        settings.put("offset.storage.file.filename", "offsets");
        settings.put("plugin.name", "pgoutput");
        settings.put("database.hostname", arguments[0]);
        settings.put("database.port", arguments[1]);
        settings.put("database.dbname", arguments[2]);
        settings.put("database.user", "postgres");
        settings.put("errors.max.retries", "0");
        int last = Integer.parseInt(arguments[3]);
        DebeziumEngine.create(Connect.class).using(settings).using(OffsetCommitPolicy.always())
            .using((hasSucceeded, message, error) -> {
                System.err.println(message);
                for (Throwable cause = error; cause != null; cause = cause.getCause()) System.err.println(cause);
                Runtime.getRuntime().halt(1);
            })
            .notifying((changes, committer) -> {
                for (var change : changes) {
                    int id = ((Struct) change.value().key()).getInt32("id");
                    System.out.println(id);
                    committer.markProcessed(change);
                    if (id < last) continue;
                    committer.markBatchFinished();
                    Runtime.getRuntime().halt(0);
                }
                committer.markBatchFinished();
            }).build().run();
    }
}
