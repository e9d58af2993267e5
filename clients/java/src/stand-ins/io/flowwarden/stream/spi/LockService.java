package io.flowwarden.stream.spi;

import java.time.Duration;
import java.util.Optional;

public interface LockService {
    boolean tryAcquire(String streamName, String instanceId, Duration ttl);

    boolean renew(String streamName, String instanceId, Duration ttl);

    void release(String streamName, String instanceId);

    Optional<LockState> getLockState(String streamName);

    default Optional<String> getCurrentLeader(String streamName) {
        return getLockState(streamName).map(LockState::instanceId);
    }

    /** FlowWarden added this after 1.0.0-rc.8. */
    default String backendDescription() {
        return getClass().getSimpleName();
    }
}
