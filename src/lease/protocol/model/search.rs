//! Tries every schedule within the bounds, the shortest first.

use std::{
    cell::{OnceCell, RefCell},
    collections::{HashSet, VecDeque},
    fmt::{self, Debug, Write},
    ops::{Deref, DerefMut},
    rc::Rc,
};

use super::{
    bounds::Bounds,
    world::{Action, Stop, World},
};

/// A part of the world. It is copied only when it changes. Parts are compared by a digest of their `Debug` text, so production
/// types need neither `Hash` nor `Eq`.
#[derive(Clone)]
pub(super) struct Part<T>(Rc<(T, OnceCell<u64>)>);

impl<T> Part<T> {
    pub(super) fn new(value: T) -> Self {
        Self(Rc::new((value, OnceCell::new())))
    }
}

impl<T> Deref for Part<T> {
    type Target = T;
    fn deref(&self) -> &T {
        &self.0.0
    }
}

impl<T: Clone> DerefMut for Part<T> {
    fn deref_mut(&mut self) -> &mut T {
        let (value, digest) = Rc::make_mut(&mut self.0);
        digest.take();
        value
    }
}

impl<T: Debug> Debug for Part<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (value, hash) = &*self.0;
        write!(f, "{}", hash.get_or_init(|| digest(value)))
    }
}

pub(super) fn digest(value: &impl Debug) -> u64 {
    struct Digest(u64);
    impl Write for Digest {
        fn write_str(&mut self, text: &str) -> fmt::Result {
            // Without optimization, an iterator here takes half of the time of a search.
            let mut bytes = text.as_bytes();
            while let [byte, rest @ ..] = bytes {
                bytes = rest;
                self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
                self.0 ^= self.0 >> 32;
            }
            Ok(())
        }
    }
    let mut digest = Digest(0);
    write!(digest, "{value:?}").unwrap();
    digest.0
}

/// The result of a search.
pub(super) struct Found {
    pub(super) states: usize,
    /// The property that was broken, and the shortest schedule that breaks it, in words.
    pub(super) broken: Option<(&'static str, Vec<String>)>,
    /// Notable events that happened in at least one schedule.
    pub(super) reached: HashSet<&'static str>,
}

pub(super) fn search(bounds: &Rc<Bounds>) -> Found {
    let start = World::new(bounds);
    let mut seen = HashSet::from([digest(&start)]);
    // For each state: the state before it, and the action that led to it.
    let mut steps: Vec<(usize, Option<Action>)> = vec![(0, None)];
    let mut queue = VecDeque::from([(start, 0)]);
    let mut reached = HashSet::new();
    while let Some((world, at)) = queue.pop_front() {
        for action in world.actions() {
            let mut next = world.clone();
            let end = next.apply(action);
            reached.extend(next.reached.drain(..));
            match end {
                Ok(()) if seen.insert(digest(&next)) => {
                    steps.push((at, Some(action)));
                    queue.push_back((next, steps.len() - 1));
                }
                Ok(()) | Err(Stop::OutOfBounds) => {}
                Err(Stop::Broken(property)) => {
                    let states = seen.len();
                    let broken = Some((property, words(bounds, &steps, at, action)));
                    return Found {
                        states,
                        broken,
                        reached,
                    };
                }
            }
        }
    }
    Found {
        states: seen.len(),
        broken: None,
        reached,
    }
}

/// Repeats a schedule and describes each step.
fn words(bounds: &Rc<Bounds>, steps: &[(usize, Option<Action>)], mut at: usize, last: Action) -> Vec<String> {
    let mut actions = vec![last];
    while let (before, Some(action)) = steps[at] {
        actions.push(action);
        at = before;
    }
    let mut world = World::new(bounds);
    world.log = Some(RefCell::default());
    for action in actions.into_iter().rev() {
        let _ = world.apply(action);
    }
    world.log.unwrap_or_default().into_inner()
}
