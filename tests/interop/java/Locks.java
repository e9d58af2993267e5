import static com.mongodb.client.model.Filters.*;
import static com.mongodb.client.model.Updates.*;

import com.mongodb.ConnectionString;
import com.mongodb.MongoWriteException;
import com.mongodb.client.MongoClients;
import com.mongodb.client.MongoCollection;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Date;
import java.util.List;
import org.bson.Document;
import redis.clients.jedis.RedisClient;

/**
 * Locks as FlowWarden has them: the same records, and the same conditions. The clock of this process decides, and it may be wrong.
 *
 * <p>Usage: {@code Locks URL MILLIS}, where MILLIS is how much the clock is fast. Then each line on standard input is a request,
 * {@code acquire STREAM INSTANCE TTL}, {@code renew STREAM INSTANCE TTL} or {@code release STREAM INSTANCE}, and each line on standard
 * output says whether it succeeded.
 */
class Locks {
    interface Store {
        boolean acquire(String stream, String instance, long now, long expiresAt);

        boolean renew(String stream, String instance, long now, long expiresAt);

        boolean release(String stream, String instance);
    }

    record Redis(RedisClient redis) implements Store {
        private static final String IF_MINE = "if redis.call('HGET', KEYS[1], 'instanceId') == ARGV[1] then ";
        private static final String EXPIRE = "redis.call('PEXPIREAT', KEYS[1], ARGV[2]) return 1 ";

        private boolean run(String script, String stream, Object... arguments) {
            var texts = java.util.Arrays.stream(arguments).map(String::valueOf).toList();
            return redis.eval(script, List.of("fw:lock:" + stream), texts).equals(1L);
        }

        public boolean acquire(String stream, String instance, long now, long expiresAt) {
            var script = "local holder = redis.call('HGET', KEYS[1], 'instanceId') if holder and holder ~= ARGV[1] then return 0 end "
                    + "redis.call('HSET', KEYS[1], 'instanceId', ARGV[1], 'expiresAt', ARGV[2], 'acquiredAt', ARGV[3]) " + EXPIRE;
            return run(script, stream, instance, expiresAt, now);
        }

        public boolean renew(String stream, String instance, long now, long expiresAt) {
            var script = IF_MINE + "redis.call('HSET', KEYS[1], 'expiresAt', ARGV[2]) " + EXPIRE + "end return 0";
            return run(script, stream, instance, expiresAt);
        }

        public boolean release(String stream, String instance) {
            return run(IF_MINE + "return redis.call('DEL', KEYS[1]) end return 0", stream, instance);
        }
    }

    record Mongo(MongoCollection<Document> locks) implements Store {
        private static final int DUPLICATE_KEY = 11000;

        public boolean acquire(String stream, String instance, long now, long expiresAt) {
            var mayHave = or(eq("instanceId", instance), lt("expiresAt", new Date(now)));
            var fields = new Document("instanceId", instance).append("acquiredAt", new Date(now)).append("expiresAt", new Date(expiresAt));
            if (locks.findOneAndUpdate(and(eq("_id", stream), mayHave), new Document("$set", fields)) != null) {
                return true;
            }
            try {
                locks.insertOne(new Document("_id", stream).append("instanceId", instance).append("acquiredAt", new Date(now))
                        .append("expiresAt", new Date(expiresAt)));
                return true;
            } catch (MongoWriteException e) {
                if (e.getCode() == DUPLICATE_KEY) {
                    return false;
                }
                throw e;
            }
        }

        public boolean renew(String stream, String instance, long now, long expiresAt) {
            var mine = and(eq("_id", stream), eq("instanceId", instance), gt("expiresAt", new Date(now)));
            return locks.findOneAndUpdate(mine, set("expiresAt", new Date(expiresAt))) != null;
        }

        public boolean release(String stream, String instance) {
            return locks.deleteOne(and(eq("_id", stream), eq("instanceId", instance))).getDeletedCount() == 1;
        }
    }

    static Store connect(String url) {
        if (url.startsWith("redis")) {
            return new Redis(RedisClient.create(url));
        }
        var database = new ConnectionString(url).getDatabase();
        return new Mongo(MongoClients.create(url).getDatabase(database == null ? "test" : database).getCollection("_fw_locks"));
    }

    public static void main(String[] args) throws Exception {
        var store = connect(args[0]);
        var fast = Long.parseLong(args[1]);
        var requests = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = requests.readLine()) != null; ) {
            var words = line.split(" ");
            var now = System.currentTimeMillis() + fast;
            System.out.println(switch (words[0]) {
                case "acquire" -> store.acquire(words[1], words[2], now, now + Long.parseLong(words[3]));
                case "renew" -> store.renew(words[1], words[2], now, now + Long.parseLong(words[3]));
                default -> store.release(words[1], words[2]);
            });
        }
        System.exit(0);
    }
}
