package shop;

import dev.leasewarden.LeadOptions;
import dev.leasewarden.Leasewarden;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.nio.file.StandardOpenOption;
import org.springframework.boot.context.event.ApplicationReadyEvent;
import org.springframework.context.event.ContextClosedEvent;
import org.springframework.context.event.EventListener;
import org.springframework.core.task.SimpleAsyncTaskExecutor;
import org.springframework.stereotype.Component;

@Component
public class Orders {
    private final Leasewarden client = new Leasewarden();

    @EventListener(ApplicationReadyEvent.class)
    public void start() {
        new SimpleAsyncTaskExecutor("orders-").submit(() -> {
            client.leadUntilShutdown("orders", LeadOptions.defaults().restart(), this::processOrders);
            return null;
        });
    }

    @EventListener(ContextClosedEvent.class)
    public void stop() {
        client.close(); // waits for the work, before Spring closes your database pool
    }

    private void processOrders(Leasewarden.Leadership leadership) throws IOException, InterruptedException {
        while (leadership.isValid()) {
            var line = "token " + leadership.token() + " process " + ProcessHandle.current().pid() + "\n";
            Files.writeString(Path.of("orders.log"), line, StandardOpenOption.CREATE, StandardOpenOption.APPEND);
            Thread.sleep(500);
        }
    }
}
