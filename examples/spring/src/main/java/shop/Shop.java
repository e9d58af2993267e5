package shop;

import dev.leasewarden.Leasewarden;
import dev.leasewarden.ShedLockProvider;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import net.javacrumbs.shedlock.core.LockProvider;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.annotation.Bean;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

@SpringBootApplication
@EnableScheduling
@EnableSchedulerLock(defaultLockAtMostFor = "10m")
public class Shop {
    public static void main(String[] args) {
        SpringApplication.run(Shop.class, args);
    }

    @Bean
    Leasewarden leasewarden() {
        return new Leasewarden();
    }

    @Bean
    LockProvider lockProvider(Leasewarden client) {
        return new ShedLockProvider(client);
    }

    @RestController
    public static class Reports {
        @Scheduled(cron = "*/5 * * * * *")
        @SchedulerLock(name = "report", lockAtLeastFor = "3s", lockAtMostFor = "20s")
        public void sendReport() throws IOException {
            var line = "process " + ProcessHandle.current().pid() + "\n";
            Files.writeString(Path.of("reports.log"), line, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
        }

        @GetMapping("/")
        public String home() {
            return "each replica answers";
        }
    }
}
