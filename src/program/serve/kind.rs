//! The kind of a client's work, which it names in a header.

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Kind {
    /// Work that runs until it is asked to stop.
    #[default]
    Service,
    /// Work that ends by itself, and that the other replicas skip.
    Job,
    /// Code under a plain lock.
    Lock,
    /// A job or a plain lock inside other work of the client. The outer work cannot finish without it, so a shutdown still grants
    /// it.
    Nested,
}

impl Kind {
    pub(super) const HEADER: &str = "Leasewarden-Kind";
    pub(super) const VALUES: [(&str, Self); 4] = [
        ("service", Self::Service),
        ("job", Self::Job),
        ("lock", Self::Lock),
        ("nested", Self::Nested),
    ];

    pub(super) fn is_finite(self) -> bool {
        self != Self::Service
    }
}
