package io.flowwarden.stream.spi;

import java.time.Instant;

public record LockState(String streamName, String instanceId, Instant acquiredAt, Instant expiresAt) {}
