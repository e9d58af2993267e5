import dev.leasewarden.Leasewarden;
import dev.leasewarden.ShedLockProvider;
import java.time.Duration;
import java.time.Instant;
import net.javacrumbs.shedlock.core.LockConfiguration;

/** Takes the lock NAME with a lockAtLeastFor, and unlocks it after a line of input. An {@code x} before that line extends it first. */
final class ShedLockJob {
    public static void main(String[] args) throws Exception {
        var task = new LockConfiguration(Instant.now(), args[0], Duration.ofHours(1), Duration.parse(args[1]));
        var lock = new ShedLockProvider(new Leasewarden()).lock(task).orElseThrow();
        System.out.println("locked");
        if (System.in.read() == 'x') {
            lock = lock.extend(Duration.ofHours(2), task.getLockAtLeastFor()).orElseThrow();
        }
        lock.unlock();
        System.out.println("unlocked");
        System.in.readAllBytes();
    }
}
