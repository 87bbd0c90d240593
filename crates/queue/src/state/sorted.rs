//! A sorted map that is small in memory and cheap to clone.
//!
//! A node clones its state for a snapshot, so that commands continue while it is saved. The persistent trees of the
//! crate `rpds` allow that, but take about 100 bytes for each entry, and a job has several entries. This map keeps its
//! entries in *pages*: sorted vectors that clones share, and that are copied on the first write.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Bound::{Included, Unbounded};
use std::sync::Arc;

use serde::de::{SeqAccess, Visitor};
use serde::ser::SerializeSeq as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The most entries in a page. An insertion shifts or copies up to this many.
const PAGE_MAX: usize = 96;
/// A page grows by this many entries, because doubling would waste a quarter of the memory.
const GROWTH: usize = 16;

/// With the default `V`, it is a set.
///
/// Invariant: no page is empty. The key of a page is at most its first entry, and above all entries of earlier pages.
#[derive(Clone, Debug)]
pub(super) struct Sorted<K, V = ()> {
    pages: BTreeMap<K, Arc<Vec<(K, V)>>>,
    len: usize,
}

impl<K, V> Default for Sorted<K, V> {
    fn default() -> Self {
        Sorted { pages: BTreeMap::new(), len: 0 }
    }
}

impl<K: Ord + Clone, V: Clone> Sorted<K, V> {
    pub fn len(&self) -> usize {
        self.len
    }

    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub fn first(&self) -> Option<&(K, V)> {
        self.pages.first_key_value()?.1.first()
    }

    pub fn iter(&self) -> impl Iterator<Item = &(K, V)> {
        self.pages.values().flat_map(|page| page.iter())
    }

    /// The entries from `key` on.
    pub fn iter_from<'a>(&'a self, key: &K) -> impl Iterator<Item = &'a (K, V)> + use<'a, K, V> {
        // Find the page that would have `key`, and skip its smaller entries. There is none if `key` is below all pages.
        let page = self.pages.range(..=key).next_back();
        let before = page.map_or(0, |(_, page)| page.partition_point(|(other, _)| other < key));
        let mut pages = self.pages.range(page.map_or(key, |(first, _)| first)..).map(|(_, page)| &page[..]);
        pages.next().map_or(&[][..], |page| &page[before..]).iter().chain(pages.flatten())
    }

    /// The entries below `key`, the highest first.
    pub fn iter_below(&self, key: K) -> impl Iterator<Item = &(K, V)> {
        let pages = self.pages.range(..&key).rev();
        pages.flat_map(|(_, page)| page.iter().rev()).skip_while(move |(other, _)| *other >= key)
    }

    pub fn get<Q: Ord + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        let (_, page) = self.pages.range::<Q, _>((Unbounded, Included(key))).next_back()?;
        Some(&page[position(page, key).ok()?].1)
    }

    pub fn get_mut(&mut self, key: &K) -> Option<&mut V> {
        let (_, page) = self.pages.range_mut(..=key).next_back()?;
        let at = position(page, key).ok()?;
        Some(&mut Arc::make_mut(page)[at].1)
    }

    pub fn insert(&mut self, key: K, value: V) {
        // Many keys, such as job ids, only rise. Start a new page for them instead of splitting the full last one,
        // which would leave every page half empty.
        if let Some((_, last)) = self.pages.last_key_value()
            && last.len() == PAGE_MAX
            && last[PAGE_MAX - 1].0 < key
        {
            self.pages.insert(key.clone(), Arc::new(Vec::with_capacity(PAGE_MAX)));
        }
        // A new smallest key lowers the key of the first page, or creates that page.
        if self.pages.first_key_value().is_none_or(|(first, _)| key < *first) {
            let page = self.pages.pop_first().map(|(_, page)| page).unwrap_or_default();
            self.pages.insert(key.clone(), page);
        }
        let Some((_, page)) = self.pages.range_mut(..=&key).next_back() else { return };
        let page = Arc::make_mut(page);
        match position(page, &key) {
            Ok(at) => page[at].1 = value,
            Err(at) => {
                if page.len() == page.capacity() {
                    page.reserve_exact(GROWTH);
                }
                page.insert(at, (key, value));
                self.len += 1;
            }
        }
        if page.len() > PAGE_MAX {
            let upper = page.split_off(PAGE_MAX / 2);
            page.shrink_to_fit();
            self.pages.insert(upper[0].0.clone(), Arc::new(upper));
        }
    }

    pub fn remove(&mut self, key: &K) -> Option<V> {
        let (first, page) = self.pages.range_mut(..=key).next_back()?;
        let at = position(page, key).ok()?;
        let page = Arc::make_mut(page);
        let (_, value) = page.remove(at);
        self.len -= 1;
        if page.is_empty() {
            let first = first.clone();
            self.pages.remove(&first);
        } else if page.capacity() > GROWTH && page.len() < page.capacity() / 4 {
            // Pages are never merged, so a page that is mostly empty gives its memory back.
            page.shrink_to_fit();
        }
        Some(value)
    }
}

fn position<K: Borrow<Q>, V, Q: Ord + ?Sized>(page: &[(K, V)], key: &Q) -> Result<usize, usize> {
    page.binary_search_by(|(other, _)| other.borrow().cmp(key))
}

/// The encoding is a list of pairs. It does not show the pages, which differ between replicas.
impl<K: Ord + Clone + Serialize, V: Clone + Serialize> Serialize for Sorted<K, V> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut list = serializer.serialize_seq(Some(self.len))?;
        self.iter().try_for_each(|entry| list.serialize_element(entry))?;
        list.end()
    }
}

impl<'de, K: Ord + Clone + Deserialize<'de>, V: Clone + Deserialize<'de>> Deserialize<'de> for Sorted<K, V> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(PairsVisitor(PhantomData))
    }
}

struct PairsVisitor<K, V>(PhantomData<(K, V)>);

impl<'de, K: Ord + Clone + Deserialize<'de>, V: Clone + Deserialize<'de>> Visitor<'de> for PairsVisitor<K, V> {
    type Value = Sorted<K, V>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list of pairs")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut pairs: A) -> Result<Self::Value, A::Error> {
        let mut sorted = Sorted::default();
        while let Some((key, value)) = pairs.next_element()? {
            sorted.insert(key, value);
        }
        Ok(sorted)
    }
}

#[cfg(test)]
mod tests {
    use slimcluster_sim::Random;

    use super::*;

    #[test]
    fn pages_waste_little_memory() {
        let pages = |map: &Sorted<u64>| Vec::from_iter(map.pages.values().map(|page| (page.len(), page.capacity())));
        let mut map = Sorted::default();
        (1..=96).chain([96]).for_each(|key| map.insert(key, ()));
        assert_eq!(pages(&map), [(96, 96)]);
        [97, 0].into_iter().for_each(|key| map.insert(key, ()));
        assert_eq!(pages(&map), [(48, 48), (49, 49), (1, 96)]);
        (0..36).for_each(|key| map.remove(&key).unwrap());
        assert_eq!(pages(&map)[0], (12, 48));
        (36..47).for_each(|key| map.remove(&key).unwrap());
        assert_eq!(pages(&map)[0], (1, 11));
    }

    #[test]
    fn it_behaves_like_a_b_tree_and_its_copies_never_change() {
        let (mut rng, mut sorted, mut model) = (Random::new(1), Sorted::default(), BTreeMap::new());
        let mut copies = Vec::new();
        for step in 0..40_000_u64 {
            let key = rng.below(2_000);
            // The map fills and empties twice.
            if rng.below(20) < if step / 10_000 % 2 == 0 { 17 } else { 1 } {
                sorted.insert(key, step);
                model.insert(key, step);
            } else {
                assert_eq!(sorted.remove(&key), model.remove(&key));
            }
            let key = rng.below(2_000);
            sorted.get_mut(&key).into_iter().chain(model.get_mut(&key)).for_each(|value| *value += 1);
            assert_eq!((sorted.get(&key), sorted.len()), (model.get(&key), model.len()));
            assert_eq!(sorted.first().map(|(key, _)| key), model.keys().next());
            assert!(sorted.iter_from(&key).take(3).map(|(key, value)| (key, value)).eq(model.range(key..).take(3)));
            let below = sorted.iter_below(key).map(|(key, value)| (key, value));
            assert!(below.take(3).eq(model.range(..key).rev().take(3)));
            if step % 1_000 == 0 {
                copies.push((sorted.clone(), model.clone()));
            }
        }
        for key in 2_000..2_500 {
            sorted.insert(key, 0);
            model.insert(key, 0);
        }
        for (sorted, model) in copies.into_iter().chain([(sorted, model)]) {
            let read: Sorted<u64, u64> = rmp_serde::from_slice(&rmp_serde::to_vec(&sorted).unwrap()).unwrap();
            assert!(read.iter().copied().eq(model));
        }
    }
}
