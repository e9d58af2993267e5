//! The values that a lock service takes and returns: stream name, instance id, TTL and fencing token.
//!
//! Each type checks its value when it is created, so the rest of the code can rely on it. Do not use them for values that other
//! tools wrote into a Lease, because those may be invalid.

use std::{fmt, str::FromStr, sync::Arc, time::Duration};

use serde::{Deserialize, Deserializer, Serialize, de::Error};

use super::error::InvalidInput;

/// The longest name or id, in bytes of UTF-8. A Lease keeps them in annotations.
const MAX: usize = 1024;

fn checked(what: &'static str, value: &str) -> Result<(), InvalidInput> {
    if value.is_empty() {
        return Err(InvalidInput(format!(
            "the {what} is empty; give it at least one character"
        )));
    }
    if value.len() > MAX {
        let len = value.len();
        return Err(InvalidInput(format!(
            "the {what} is {len} bytes long; at most {MAX} are allowed"
        )));
    }
    match value.char_indices().find(|(_, c)| c.is_control()) {
        Some((at, c)) => Err(InvalidInput(format!(
            "the {what} contains the control character U+{:04X} at byte {at}; remove it",
            u32::from(c)
        ))),
        None => Ok(()),
    }
}

macro_rules! text {
    ($name:ident, $what:literal) => {
        impl $name {
            #[doc = concat!("Checks that the text can be used as the ", $what, ".")]
            ///
            /// # Errors
            /// [`InvalidInput`] if the text is empty, is longer than 1024 bytes, or has a control character.
            pub fn new(value: impl AsRef<str>) -> Result<Self, InvalidInput> {
                let value = value.as_ref();
                checked($what, value)?;
                Ok(Self(value.to_owned().into()))
            }

            /// Returns the text.
            pub fn as_str(&self) -> &str {
                &self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str(&self.0)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{:?}", &*self.0)
            }
        }

        impl FromStr for $name {
            type Err = InvalidInput;
            fn from_str(s: &str) -> Result<Self, Self::Err> {
                Self::new(s)
            }
        }

        impl AsRef<str> for $name {
            fn as_ref(&self) -> &str {
                &self.0
            }
        }
    };
}

/// The name of a stream: work that only one instance may do at a time, such as a queue, a change stream or a job. Each stream
/// has one lock.
///
/// 1 to 1024 bytes. Case matters, and all characters except control characters are allowed.
///
/// ```
/// # use leasewarden::StreamName;
/// assert_ne!(StreamName::new("orders")?, StreamName::new("Orders")?);
/// assert!(StreamName::new("").is_err());
/// # Ok::<(), leasewarden::lock::InvalidInput>(())
/// ```
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
// A thin pointer keeps `LeadershipLost` below the size at which Clippy warns in each function of a user that returns it.
pub struct StreamName(Arc<String>);
text!(StreamName, "stream name");

/// Identifies an instance that competes for a lock. 1 to 1024 bytes without control characters.
///
/// [`LeaderElector`](crate::LeaderElector) makes a new one for each leadership. If you call a [`LockService`](crate::LockService)
/// yourself, use [`InstanceId::unique`]: two processes with the same id can take each other's locks.
#[derive(Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct InstanceId(Arc<str>);
text!(InstanceId, "instance id");

impl InstanceId {
    /// Creates a unique id: `prefix` (the Pod's name, for example), an underscore and 12 random characters.
    ///
    /// # Errors
    /// [`InvalidInput`], as for [`InstanceId::new`].
    ///
    /// ```
    /// # use leasewarden::InstanceId;
    /// let id = InstanceId::unique("orders-7d4f")?;
    /// assert!(id.as_str().starts_with("orders-7d4f_"));
    /// # Ok::<(), leasewarden::lock::InvalidInput>(())
    /// ```
    pub fn unique(prefix: &str) -> Result<Self, InvalidInput> {
        Self::new(prefix)?;
        let random = uuid::Uuid::new_v4().simple().to_string();
        Self::new(format!("{prefix}_{}", &random[..12]))
    }
}

/// Time to live: how long a lock stays held after its last renewal. The default is 15 s.
///
/// ```
/// # use leasewarden::Ttl;
/// assert_eq!(Ttl::from_secs(15)?, Ttl::DEFAULT);
/// # Ok::<(), leasewarden::lock::InvalidInput>(())
/// ```
///
/// [Choose a TTL](https://github.com/leasewarden/leasewarden/blob/main/docs/choose-a-ttl.md) compares some values.
///
/// A TTL has whole milliseconds, from 1 ms to `i32::MAX` seconds (the maximum of a Lease's `leaseDurationSeconds`). Fractions of a
/// millisecond are rounded up.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Ttl(u64);

impl Ttl {
    /// The longest TTL, about 68 years.
    pub const MAX: Ttl = Ttl(i32::MAX as u64 * 1000);
    /// 15 seconds, as in client-go.
    pub const DEFAULT: Ttl = Ttl(15_000);

    /// Checks that the duration can be a TTL.
    ///
    /// # Errors
    /// [`InvalidInput`] for zero, and for more than [`Ttl::MAX`].
    pub fn new(ttl: Duration) -> Result<Self, InvalidInput> {
        let millis = ttl.as_nanos().div_ceil(1_000_000);
        match u64::try_from(millis) {
            Ok(m) if (1..=Self::MAX.0).contains(&m) => Ok(Self(m)),
            _ => Err(InvalidInput(format!(
                "the TTL must be more than zero and at most {:?}",
                Self::MAX.as_duration()
            ))),
        }
    }

    /// Creates a TTL from whole seconds.
    ///
    /// # Errors
    /// As for [`Ttl::new`].
    pub fn from_secs(secs: u64) -> Result<Self, InvalidInput> {
        Self::new(Duration::from_secs(secs))
    }

    /// The TTL as a duration.
    pub fn as_duration(self) -> Duration {
        Duration::from_millis(self.0)
    }

    /// The TTL in milliseconds.
    pub fn as_millis(self) -> u64 {
        self.0
    }

    /// Whole seconds, as a Lease stores them. They are rounded **up**, so that a tool that reads only seconds never takes the
    /// lock too early.
    pub(crate) fn lease_duration_seconds(self) -> i32 {
        i32::try_from(self.0.div_ceil(1000)).unwrap_or(i32::MAX)
    }

    /// How long the holder may act after it *sent* its last confirmed write: 19/21 of the TTL, rounded down.
    ///
    /// Contenders wait for the whole TTL. The difference allows each of the two clocks to run up to 5% too fast or too slow (0.95
    /// / 1.05 = 19/21). Clocks can do that while NTP corrects them.
    pub fn holder_share(self) -> Duration {
        Duration::from_micros(self.0 * 1000 / 21 * 19)
    }

    /// The time reserved for the reply to the last renewal attempt, before the work must stop.
    pub(crate) fn last_reply_margin(self) -> Duration {
        self.as_duration() / 30
    }
}

impl Default for Ttl {
    fn default() -> Self {
        Self::DEFAULT
    }
}

impl fmt::Debug for Ttl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.as_duration())
    }
}

impl fmt::Display for Ttl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}", self.as_duration())
    }
}

/// A number that is higher for each new leader of a stream, even after the lock was released, expired or deleted.
///
/// Send it with every write, and let your store reject tokens that are lower than the highest that it has seen. That protects
/// your data from a former leader that was paused or cut off. Tokens of different streams cannot be compared.
///
/// [Fence your writes](https://github.com/leasewarden/leasewarden/blob/main/docs/fencing.md) shows how to do so in SQL, MongoDB, HTTP
/// services and object stores. [`TokenChecker`](crate::election::TokenChecker) is for a store in Rust.
///
/// Tokens are 1 to `i64::MAX`, so they fit SQL's `BIGINT`:
///
/// ```
/// # use leasewarden::FencingToken;
/// let token = FencingToken::new(7).expect("is at least 1");
/// assert_eq!(token.get(), 7);
/// assert_eq!(FencingToken::new(0), None);
/// ```
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord, Debug, Serialize)]
#[serde(transparent)]
pub struct FencingToken(i64);

impl FencingToken {
    /// Creates a token from a number. `None` if the number is below 1.
    pub fn new(token: i64) -> Option<Self> {
        (token >= 1).then_some(Self(token))
    }

    /// The number, for your store.
    pub fn get(self) -> i64 {
        self.0
    }
}

impl<'de> Deserialize<'de> for FencingToken {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let token = i64::deserialize(deserializer)?;
        Self::new(token).ok_or_else(|| D::Error::custom(format!("the fencing token {token} is below 1")))
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bad_names_and_ids_are_refused_with_the_reason() {
        for (text, says) in [
            ("", "is empty"),
            ("a\nb", "control character U+000A at byte 1"),
            ("\u{7f}", "control character U+007F at byte 0"),
            (&"x".repeat(2048), "2048 bytes long; at most 1024"),
        ] {
            let stream = StreamName::new(text).unwrap_err().to_string();
            let instance = InstanceId::new(text).unwrap_err().to_string();
            assert!(
                stream.contains(says) && stream.contains("stream name"),
                "{stream}"
            );
            assert!(
                instance.contains(says) && instance.contains("instance id"),
                "{instance}"
            );
        }
    }

    #[test]
    fn unusual_names_are_accepted() {
        for text in ["Orders", "a/b", "a:b", "🦀", " ", &"x".repeat(300)] {
            assert_eq!(StreamName::new(text).unwrap().as_str(), text);
        }
    }

    #[test]
    fn a_token_in_json_is_a_number_and_is_checked() {
        let token = FencingToken::new(7).unwrap();
        assert_eq!(serde_json::to_string(&token).unwrap(), "7");
        assert_eq!(serde_json::from_str::<FencingToken>("7").unwrap(), token);
        let error = serde_json::from_str::<FencingToken>("0").unwrap_err();
        assert!(error.to_string().contains("0 is below 1"), "{error}");
    }

    #[test]
    fn a_ttl_is_never_zero_and_never_overflows() {
        assert!(
            Ttl::new(Duration::ZERO)
                .unwrap_err()
                .to_string()
                .contains("must be more than zero")
        );
        assert!(Ttl::new(Duration::MAX).is_err());
        assert_eq!(Ttl::new(Duration::from_nanos(1)).unwrap().as_millis(), 1);
        let table = [(900, 1), (1000, 1), (1500, 2), (i32::MAX as u64 * 1000, i32::MAX)];
        for (millis, seconds) in table {
            assert_eq!(
                Ttl::new(Duration::from_millis(millis))
                    .unwrap()
                    .lease_duration_seconds(),
                seconds
            );
        }
        let ten_years = Ttl::from_secs(10 * 365 * 24 * 3600).unwrap();
        assert_eq!(ten_years.lease_duration_seconds(), 315_360_000);
        assert!(Ttl::MAX.holder_share() < Ttl::MAX.as_duration());
    }

    #[test]
    fn a_holder_stops_before_contenders_start_even_if_both_clocks_drift() {
        let share = Ttl::from_secs(15).unwrap().holder_share();
        assert!(share <= Duration::from_secs_f64(15.0 * 0.95 / 1.05), "{share:?}");
        assert!(share > Duration::from_secs_f64(13.57), "{share:?}");
    }
}
