//! Simulated replicas.
