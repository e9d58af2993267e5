//! One table of scenarios for all clients, because faults hide where two features meet. It has every pair of values, not every
//! combination, which `pairs.rs` proves. `scenario.rs` runs a row with two replicas, and checks the same three things for each.

mod input;
mod journal;
mod mix;
mod pairs;
mod replica;
mod scenario;

use crate::client::Client;

macro_rules! factors {
    ($($factor:ident { $($(#[$doc:meta])* $value:ident),* $(,)? })*) => {$(
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        enum $factor { $($(#[$doc])* $value),* }

        impl $factor {
            fn names() -> Vec<&'static str> {
                vec![$(stringify!($value)),*]
            }
        }
    )*};
}

factors! {
    Language { Python, Asyncio, Node, Java, Bash }
    Work {
        Service,
        /// It has a minimum hold, and is due on each replica every few seconds.
        Job,
        /// It follows a change stream of MongoDB.
        Follower,
    }
    Watchdog { Watched, Unwatched }
    Manner {
        /// It asks before each step whether it may go on.
        Polls,
        /// It blocks until input arrives, or until its client interrupts it.
        Waits,
        /// It polls, and its first run ends with an error, in the middle of the event.
        Raises,
    }
    Event {
        /// The leader gets no more replies from the store, until a standby has taken over.
        Loss,
        /// The leader's `serve` is killed, and starts again.
        Restart,
        /// The store answers nobody for a third of the TTL. A job ends meanwhile.
        Silence,
        /// `leasewarden pause`, and then `resume`.
        Pause,
        /// The leader's program gets SIGTERM.
        Sigterm,
    }
}

impl Language {
    /// Takes the names of a program in Python, asyncio, Node.js, Java and bash.
    fn client(self, programs: [&'static str; 5]) -> Client {
        let language = ["python", "python", "node", "java", "bash"][self as usize];
        Client::new(language, programs[self as usize], None)
    }
}

/// The store. It is no factor, and is chosen by its cost, and by what the event needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Locks {
    Leases,
    Redis,
    File,
}

#[derive(Debug, Clone, Copy)]
struct Row {
    module: &'static str,
    name: &'static str,
    language: Language,
    work: Work,
    watchdog: Watchdog,
    manner: Manner,
    event: Event,
    locks: Locks,
}

macro_rules! table {
    ($(mod $module:ident { $($name:ident: $language:ident $work:ident $watchdog:ident $manner:ident $event:ident $locks:ident;)* })*) => {
        const ROWS: &[Row] = &[$($(Row {
            module: stringify!($module),
            name: stringify!($name),
            language: Language::$language,
            work: Work::$work,
            watchdog: Watchdog::$watchdog,
            manner: Manner::$manner,
            event: Event::$event,
            locks: Locks::$locks,
        },)*)*];

        $(mod $module {
            use super::*;

            $(#[tokio::test]
            async fn $name() {
                scenario::run(*ROWS.iter().find(|row| row.name == stringify!($name)).unwrap()).await;
            })*
        })*
    };
}

table! {
    mod mongodb {
        python_mongodb_follower_loss:     Python   Follower  Watched    Waits   Loss     Leases;
        python_mongodb_follower_restart:  Python   Follower  Unwatched  Waits   Restart  File;
        python_mongodb_follower_silence:  Python   Follower  Watched    Raises  Silence  Leases;
        python_mongodb_follower_pause:    Python   Follower  Unwatched  Raises  Pause    File;
        python_mongodb_follower_sigterm:  Python   Follower  Watched    Waits   Sigterm  File;
    }

    mod redis {
        node_service_silence_of_redis:    Node     Service   Watched    Polls   Silence  Redis;
        java_job_silence_of_redis:        Java     Job       Watched    Raises  Silence  Redis;
    }

    mod others {
        python_service_restart:           Python   Service   Watched    Raises  Restart  File;
        python_job_silence:               Python   Job       Unwatched  Waits   Silence  Leases;
        python_service_pause:             Python   Service   Unwatched  Polls   Pause    File;

        python_asyncio_service_loss:      Asyncio  Service   Watched    Waits   Loss     Leases;
        python_asyncio_job_restart:       Asyncio  Job       Unwatched  Waits   Restart  File;
        python_asyncio_service_silence:   Asyncio  Service   Unwatched  Raises  Silence  Leases;
        python_asyncio_job_pause:         Asyncio  Job       Watched    Polls   Pause    Leases;
        python_asyncio_service_sigterm:   Asyncio  Service   Unwatched  Raises  Sigterm  File;

        node_job_loss:                    Node     Job       Watched    Waits   Loss     Leases;
        node_service_restart:             Node     Service   Unwatched  Raises  Restart  File;
        node_job_pause:                   Node     Job       Unwatched  Waits   Pause    File;
        node_service_sigterm:             Node     Service   Watched    Polls   Sigterm  Leases;

        java_service_loss:                Java     Service   Unwatched  Raises  Loss     Leases;
        java_service_restart:             Java     Service   Watched    Waits   Restart  Leases;
        java_service_pause:               Java     Service   Watched    Waits   Pause    File;
        java_job_sigterm:                 Java     Job       Unwatched  Polls   Sigterm  Leases;

        bash_job_loss:                    Bash     Job       Unwatched  Polls   Loss     Leases;
        bash_service_restart:             Bash     Service   Watched    Polls   Restart  File;
        bash_job_silence:                 Bash     Job       Watched    Waits   Silence  Leases;
        bash_service_pause:               Bash     Service   Unwatched  Raises  Pause    File;
        bash_service_sigterm:             Bash     Service   Unwatched  Waits   Sigterm  File;
    }
}
