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
    notes: Vec<Arc<Note>>,
    /// The *unit* of each note. Notes that share their load form one unit, which is identified by the index of its first note.
    units: Vec<Index>,
    /// The units that have at least one note in backoff.
    in_backoff: HashSet<Index>,
    /// Each stream's leader and fencing token. If two notes lead a stream, the higher token wins, because it is the later one.
    leaders: BTreeMap<Key, (Index, i64)>,
    /// The winning claim on each stream, and its target.
    claims: BTreeMap<Key, (Claim, Option<Index>)>,
    /// The standby that is next in line for each stream. Computed lazily, because it is only needed when a lock is free.
    line: OnceLock<HashMap<Key, Index>>,
}

impl View {
    /// `notes` must be sorted by id, without duplicates.
    pub(crate) fn new(notes: Vec<Arc<Note>>) -> Self {
        let (mut units, mut shared) = (Vec::new(), HashMap::new());
        let (mut in_backoff, mut leaders) = (HashSet::new(), BTreeMap::new());
        for (index, note) in notes.iter().enumerate() {
            let unit = note
                .shares_load
                .then(|| *shared.entry(&note.name).or_insert(index));
            units.push(unit.unwrap_or(index));
            in_backoff.extend(note.in_backoff.then_some(units[index]));
            for (&stream, &token) in &note.leads {
                if leaders.get(&stream).is_none_or(|&(_, other)| other < token) {
                    leaders.insert(stream, (index, token));
                }
            }
        }
        // If claims compete, a command's claim wins over a replica's. Otherwise the lower id wins.
        let (replicas, commands): (Vec<_>, Vec<_>) = notes.iter().partition(|note| note.has_streams());
        let mut claims = BTreeMap::new();
        for note in commands.into_iter().chain(replicas) {
            for claim in &note.claims {
                let is_void = leaders.get(&claim.stream).is_some_and(|&(leader, token)| {
                    token > claim.token || (note.has_streams() && notes[leader].keeps.contains(&claim.stream))
                });
                // A replica that has left still has a live note for a while, but cannot take a stream.
                let can_take =
                    |&target: &Index| notes[target].id == note.id || notes[target].has(claim.stream);
                let target = claim
                    .to
                    .as_ref()
                    .and_then(|id| position(&notes, id))
                    .filter(can_take);
                if !is_void && target.is_some() == claim.to.is_some() {
                    claims.entry(claim.stream).or_insert((claim.clone(), target));
                }
            }
        }
        Self {
            notes,
            units,
            in_backoff,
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

    /// The notes that count as one replica with the note `id`, and that note itself.
    pub(super) fn unit(&self, id: &str) -> impl Iterator<Item = &Note> {
        let unit = position(&self.notes, id).map(|index| self.units[index]);
        let notes = self.notes.iter().zip(&self.units);
        notes.filter_map(move |(note, &other)| (Some(other) == unit).then_some(&**note))
    }

    /// Whether a command wants the stream to go to the replica `id`, or to any.
    pub(super) fn is_transferred(&self, stream: Key, id: &str) -> bool {
        let commands = self.notes.iter().filter(|note| !note.has_streams());
        let mut claims = commands.flat_map(|note| &note.claims);
        claims.any(|claim| claim.stream == stream && claim.to.as_ref().is_none_or(|to| to == id))
    }

    /// Whether the replica `id` stands by for a stream whose leader has at least two more streams. `None` if `id` lists no streams.
    pub(super) fn lacks_its_share(&self, id: &str) -> Option<bool> {
        let own = position(&self.notes, id).filter(|&own| self.notes[own].has_streams())?;
        let loads = self.loads();
        let mut leaders = self.notes[own]
            .stands_by
            .iter()
            .filter_map(|&stream| self.leader(stream));
        Some(leaders.any(|leader| self.is_busier(leader, own, &loads)))
    }

    /// The names of the replicas that stand by for a stream. Returns `None`, for "unknown", if no note lists the stream.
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

    /// Assigns the streams of each leader as if that leader were gone, each to the standby with the lowest load. The streams without a
    /// leader are assigned as one group.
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

    /// The claims that the note `id` should make, each with the id of the present leader. All notes of its unit together get up to `limit`.
    ///
    /// This simulates a rebalancing. In each step, the replica with the lowest load takes from the busiest one the longest-led stream that
    /// it can lead. Every replica runs the whole simulation, and claims only its own moves.
    pub(super) fn moves(&self, id: &str, mut limit: usize) -> Vec<(Claim, &str)> {
        let own_unit = position(&self.notes, id).map(|own| self.units[own]);
        let mut movable = vec![Vec::new(); self.notes.len()];
        for (&stream, &(leader, token)) in &self.leaders {
            if !self.claims.contains_key(&stream) && !self.notes[leader].keeps.contains(&stream) {
                movable[leader].push((token, stream));
            }
        }
        for streams in &mut movable {
            streams.sort_unstable();
        }
        let mut takers: Vec<_> = (0..self.notes.len())
            .filter(|&index| !self.is_in_backoff(index))
            .collect();
        let (mut loads, mut moves, mut dealt) = (self.loads(), Vec::new(), HashSet::new());
        // One iterator for each pair of taker and giver, so that a taker never checks a stream twice.
        let mut unseen = HashMap::new();
        while limit > 0
            && let Some(&taker) = takers.iter().min_by_key(|&&index| self.rank(index, &loads))
        {
            let load = |index: Index| loads[self.units[index]];
            let mut givers: Vec<_> = (0..self.notes.len())
                .filter(|&giver| self.is_busier(giver, taker, &loads))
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
            limit -= usize::from(Some(self.units[taker]) == own_unit);
            if self.notes[taker].id == id {
                let to = Some(id.to_owned());
                moves.push((Claim { stream, token, to }, self.notes[giver].id.as_str()));
            }
        }
        moves
    }

    /// Whether `giver` has at least two more streams than `taker`. With a difference of one, a stream would move back and forth forever.
    fn is_busier(&self, giver: Index, taker: Index, loads: &[usize]) -> bool {
        loads[self.units[giver]] >= loads[self.units[taker]] + 2
    }

    fn is_in_backoff(&self, index: Index) -> bool {
        self.in_backoff.contains(&self.units[index])
    }

    /// The lowest rank gets the next stream. At equal load, fewer failures win, or else a host would keep retrying its one broken process.
    /// At equal failures, the youngest replica wins, because a rolling update stops the oldest next.
    fn rank(&self, index: Index, loads: &[usize]) -> impl Ord + use<> {
        let note = &self.notes[index];
        (
            self.is_in_backoff(index),
            loads[self.units[index]],
            note.failures,
            Reverse(note.started),
        )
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
