//! Chooses the streams of a round. Each seed has each kind of work in each client with each cause of a stop.

use std::time::Duration;

use fastrand::Rng;

use super::super::{Language, journal::Journal};

pub(super) const LANGUAGES: [Language; 5] = [
    Language::Python,
    Language::Asyncio,
    Language::Node,
    Language::Java,
    Language::Bash,
];

/// Blind work never looks at its leadership.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Service,
    Job,
    BlindJob,
    Lock,
    BlindLock,
}

impl Kind {
    pub(super) fn is_job(self) -> bool {
        matches!(self, Self::Job | Self::BlindJob)
    }

    pub(super) fn is_blind(self) -> bool {
        matches!(self, Self::BlindJob | Self::BlindLock)
    }

    /// bash has no plain lock, and a command cannot be blind to a signal.
    fn languages(self) -> &'static [Language] {
        match self {
            Self::Service | Self::Job => &LANGUAGES,
            _ => &LANGUAGES[..4],
        }
    }
}

/// The Pods, named after what happens to them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    Stays,
    /// Its programs get SIGTERM.
    Terminates,
    /// Its `serve` gets SIGTERM.
    Drains,
    /// It has two services, of which spreading moves one.
    Spreads,
    /// It is the rival for those two. No further Pod spreads, because the other moves would change the loads.
    Joins,
    /// It is the rival for all other streams.
    Rivals,
}

impl Fate {
    pub(super) fn rival(self) -> Self {
        if self == Self::Spreads {
            Self::Joins
        } else {
            Self::Rivals
        }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Move {
    Pause,
    Transfer,
}

/// One stream.
pub(super) struct Case {
    pub(super) stream: String,
    pub(super) kind: Kind,
    /// The Pod of the first run.
    pub(super) pod: Fate,
    pub(super) language: Language,
    pub(super) rival: Language,
    pub(super) command: Option<Move>,
    /// How much longer its long step lasts than it must.
    pub(super) delay: Duration,
    pub(super) journal: Journal,
}

pub(super) fn delay(rng: &mut Rng) -> Duration {
    Duration::from_millis(rng.u64(..5000))
}

pub(super) fn cases(rng: &mut Rng) -> Vec<Case> {
    use {Fate::*, Kind::*, Move::*};

    let mut rows = Vec::new();
    for kind in [Service, Job, BlindJob, Lock, BlindLock] {
        for &language in kind.languages() {
            let commands = match kind {
                Service | Job => vec![Pause, Transfer],
                // A job that finishes keeps its hold, so a transfer would find no next leader.
                BlindJob => vec![Pause],
                Lock | BlindLock => vec![rng.choice([Pause, Transfer]).unwrap()],
            };
            rows.extend(commands.into_iter().map(|it| (kind, language, Stays, Some(it))));
            for pod in [Terminates, Drains] {
                // A command can meet a shutdown. For a job, it would then be open whether it has failed.
                let command = rng.choice([Pause, Transfer]);
                let command = command.filter(|_| !kind.is_job() && rng.u8(..3) == 0);
                // `leasewarden run` has no `serve`.
                if (kind, language, pod) != (Job, Language::Bash, Drains) {
                    rows.push((kind, language, pod, command));
                }
            }
        }
    }
    rows.extend([(); 2].map(|()| (Service, rng.choice(LANGUAGES).unwrap(), Spreads, None)));
    rng.shuffle(&mut rows);

    let case = |(index, (kind, language, pod, command))| {
        let suffix = Option::map_or(command, String::new(), |command| format!("-{command:?}"));
        let stream = format!("{index}-{language:?}-{kind:?}-{pod:?}{suffix}").to_lowercase();
        Case {
            journal: Journal::named(&stream),
            stream,
            kind,
            pod,
            language,
            rival: *rng.choice(Kind::languages(kind)).unwrap(),
            command,
            delay: delay(rng),
        }
    };
    rows.into_iter().enumerate().map(case).collect()
}

/// The cases for which a Pod competes, grouped by program. A script in bash leads only one stream.
pub(super) fn programs(cases: &[Case], pod: Fate) -> Vec<(Language, Vec<&Case>)> {
    let mut programs = Vec::new();
    for language in LANGUAGES {
        let is_mine = |case: &&Case| {
            [(case.pod, case.language), (case.pod.rival(), case.rival)].contains(&(pod, language))
        };
        let mine: Vec<_> = cases.iter().filter(is_mine).collect();
        let size = if language == Language::Bash { 1 } else { usize::MAX };
        programs.extend(mine.chunks(size).map(|cases| (language, cases.to_vec())));
    }
    programs
}
