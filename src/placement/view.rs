//! Decides who is next in line for a stream, and which streams should move. Both are pure functions of the live notes, so replicas that
//! have read the same notes agree without talking to each other.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashMap, HashSet},
    sync::{Arc, OnceLock},
};

use super::note::{Claim, Key, Note, key};

/// A position in [`View::notes`].
type Index = usize;

/// The live notes at one moment.
#[derive(Default)]
pub(crate) struct View {
    /// Sorted by id.
    notes: Vec<Arc<Note>>,
    /// For each note, the note under which its load is counted.
    units: Vec<Index>,
    /// With the token. If two notes lead a stream, the higher token is the later one.
    leaders: BTreeMap<Key, (Index, i64)>,
    /// The claim that counts for each stream, and its target.
    claims: BTreeMap<Key, (Claim, Option<Index>)>,
    /// Computed when a lock is free, which is rare.
    line: OnceLock<HashMap<Key, Index>>,
}

impl View {
    /// `notes` are sorted by id, and have each id once.
    pub(crate) fn new(notes: Vec<Arc<Note>>) -> Self {
        let (mut units, mut shared) = (Vec::new(), HashMap::new());
        let mut leaders = BTreeMap::new();
        for (index, note) in notes.iter().enumerate() {
            let unit = note
                .shares_load
                .then(|| *shared.entry(&note.name).or_insert(index));
            units.push(unit.unwrap_or(index));
            for (&stream, &token) in &note.leads {
                if leaders.get(&stream).is_none_or(|&(_, other)| other < token) {
                    leaders.insert(stream, (index, token));
                }
            }
        }
        // A command wins over a replica, and otherwise the lower id.
        let (replicas, commands): (Vec<_>, Vec<_>) = notes.iter().partition(|note| note.has_streams());
        let mut claims = BTreeMap::new();
        for claim in commands.into_iter().chain(replicas).flat_map(|note| &note.claims) {
            let is_over = leaders
                .get(&claim.stream)
                .is_some_and(|&(_, token)| token > claim.token);
            let target = claim.to.as_ref().and_then(|id| position(&notes, id));
            if !is_over && target.is_some() == claim.to.is_some() {
                claims.entry(claim.stream).or_insert((claim.clone(), target));
            }
        }
        Self {
            notes,
            units,
            leaders,
            claims,
            line: OnceLock::new(),
        }
    }

    pub(super) fn notes(&self) -> &[Arc<Note>] {
        &self.notes
    }

    pub(super) fn note(&self, id: &str) -> Option<&Note> {
        Some(&self.notes[position(&self.notes, id)?])
    }

    pub(super) fn claim(&self, stream: Key) -> Option<&Claim> {
        Some(&self.claims.get(&stream)?.0)
    }

    /// The names of the replicas that stand by for a stream. `None` if no note has the stream, so that nobody can tell.
    pub(crate) fn standbys(&self, stream: &str) -> Option<Vec<String>> {
        let stream = key(stream);
        let standbys = self.notes.iter().filter(|note| note.stands_by.contains(&stream));
        let names: Vec<_> = standbys.map(|note| note.name.clone()).collect();
        (!names.is_empty() || self.leaders.contains_key(&stream)).then_some(names)
    }

    /// The id of the replica that should get the stream when its lock is free.
    pub(super) fn next_in_line(&self, stream: Key) -> Option<&str> {
        let line = || self.line.get_or_init(|| self.deal()).get(&stream).copied();
        Some(&self.notes[self.claimant(stream).or_else(line)?].id)
    }

    /// Deals out the streams of each leader as if it were gone, each to the standby with the lowest load. The streams without a leader are
    /// dealt out together.
    fn deal(&self) -> HashMap<Key, Index> {
        let mut hands = BTreeMap::<Option<Index>, BTreeSet<Key>>::new();
        let wanted = self.notes.iter().flat_map(|note| &note.stands_by);
        for &stream in wanted.filter(|&&stream| self.claimant(stream).is_none()) {
            let unit = self.leader(stream).map(|leader| self.units[leader]);
            hands.entry(unit).or_default().insert(stream);
        }
        let (loads, mut line) = (self.loads(), HashMap::new());
        for hand in hands.into_values() {
            let mut loads = loads.clone();
            for stream in hand {
                let standbys = (0..self.notes.len()).filter(|&index| {
                    self.notes[index].stands_by.contains(&stream) && self.leader(stream) != Some(index)
                });
                if let Some(next) = standbys.min_by_key(|&index| self.rank(index, &loads)) {
                    line.insert(stream, next);
                    loads[self.units[next]] += 1;
                }
            }
        }
        line
    }

    /// Up to `limit` claims that the replica `id` should make, each with the id of the present leader.
    ///
    /// The replica with the lowest load takes the longest-led stream that it can lead from the busiest one, again and again. Each replica
    /// computes that for all, and claims only its own part.
    pub(super) fn moves(&self, id: &str, limit: usize) -> Vec<(Claim, &str)> {
        let mut movable = vec![Vec::new(); self.notes.len()];
        for (&stream, &(leader, token)) in &self.leaders {
            if !self.claims.contains_key(&stream) {
                movable[leader].push((token, stream));
            }
        }
        for streams in &mut movable {
            streams.sort_unstable();
        }
        let mut takers: Vec<_> = (0..self.notes.len())
            .filter(|&index| !self.notes[index].reserve)
            .collect();
        let (mut loads, mut moves, mut dealt) = (self.loads(), Vec::new(), HashSet::new());
        // Each taker keeps its place in each giver's streams, so it looks at no stream twice.
        let mut unseen = HashMap::new();
        while moves.len() < limit
            && let Some(&taker) = takers.iter().min_by_key(|&&index| self.rank(index, &loads))
        {
            let load = |index: Index| loads[self.units[index]];
            // With a difference of one, the stream would move back and forth for ever.
            let mut givers: Vec<_> = (0..self.notes.len())
                .filter(|&giver| load(giver) >= load(taker) + 2)
                .collect();
            givers.sort_by_key(|&giver| (Reverse(load(giver)), self.notes[giver].started));
            let found = givers.into_iter().find_map(|giver| {
                let streams = unseen
                    .entry((taker, giver))
                    .or_insert_with(|| movable[giver].iter());
                let fits = |stream| self.notes[taker].stands_by.contains(stream) && !dealt.contains(stream);
                Some((giver, *streams.find(|(_, stream)| fits(stream))?))
            });
            let Some((giver, (token, stream))) = found else {
                takers.retain(|&other| other != taker);
                continue;
            };
            dealt.insert(stream);
            loads[self.units[giver]] -= 1;
            loads[self.units[taker]] += 1;
            if self.notes[taker].id == id {
                let to = Some(id.to_owned());
                moves.push((Claim { stream, token, to }, self.notes[giver].id.as_str()));
            }
        }
        moves
    }

    /// The lowest rank gets the next stream. Of equal loads the youngest, because in a rolling update the oldest stops next.
    fn rank(&self, index: Index, loads: &[usize]) -> impl Ord + use<> {
        let note = &self.notes[index];
        (note.reserve, loads[self.units[index]], Reverse(note.started))
    }

    /// The number of streams of each unit. A claimed stream already counts for its claimant.
    fn loads(&self) -> Vec<usize> {
        let streams: BTreeSet<_> = self.leaders.keys().chain(self.claims.keys()).copied().collect();
        let mut loads = vec![0; self.notes.len()];
        for owner in streams
            .into_iter()
            .filter_map(|stream| self.claimant(stream).or(self.leader(stream)))
        {
            loads[self.units[owner]] += 1;
        }
        loads
    }

    fn leader(&self, stream: Key) -> Option<Index> {
        Some(self.leaders.get(&stream)?.0)
    }

    fn claimant(&self, stream: Key) -> Option<Index> {
        self.claims.get(&stream)?.1
    }
}

fn position(notes: &[Arc<Note>], id: &str) -> Option<Index> {
    notes.binary_search_by(|note| note.id.as_str().cmp(id)).ok()
}
