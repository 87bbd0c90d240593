//! A persistent (copy-on-write) B-tree that keeps a summary of each subtree, such as a count.
//!
//! Clones share their nodes, and a change copies only the path to its leaf. The summaries exist because each page of an
//! etcd range reports how many keys the whole range has. The persistent maps of the crate `rpds` would have to visit
//! all those keys.
//!
//! The tree does not know the order of its items. A caller names a position by a predicate `before`, which is true for
//! exactly the items before that position, as in `slice::partition_point`.

use std::ops::Add;
use std::slice;
use std::sync::Arc;

/// An element of a tree. The summary of a subtree is the sum of the summaries of its items.
pub trait Item: Clone {
    type Summary: Copy + Add<Output = Self::Summary>;

    fn summary(&self) -> Self::Summary;
}

/// For items that are never counted.
#[derive(Clone, Copy)]
pub struct NoSummary;

impl Add for NoSummary {
    type Output = Self;

    fn add(self, _: Self) -> Self {
        self
    }
}

#[derive(Clone)]
pub struct Tree<T: Item>(Arc<Node<T>>);

// Invariant: all leaves have the same depth. Each node but the root has `WIDTH_MIN` to `WIDTH_MAX` entries.
#[derive(Clone)]
enum Node<T: Item> {
    Leaf(Vec<T>),
    Branch(Vec<Child<T>>),
}

#[derive(Clone)]
struct Child<T: Item> {
    /// The smallest item of the subtree, which guides the search.
    first: T,
    summary: T::Summary,
    node: Arc<Node<T>>,
}

/// A position: the predicate is true for the items before it.
type Before<'a, T> = &'a dyn Fn(&T) -> bool;

impl<T: Item> Default for Tree<T> {
    fn default() -> Self {
        Tree(Arc::new(Node::Leaf(Vec::new())))
    }
}

impl<T: Item> Tree<T> {
    /// The last item before a position.
    pub fn last(&self, before: impl Fn(&T) -> bool) -> Option<&T> {
        let mut node = &*self.0;
        loop {
            match node {
                Node::Branch(children) => node = &children[child_at(children, &before)].node,
                Node::Leaf(items) => return items[..position(items, before)].last(),
            }
        }
    }

    /// The items from a position on. Subtrees that are not `wanted` may be left out.
    pub fn iter_from<'a, W: Fn(&T::Summary) -> bool>(
        &'a self,
        before: Before<'_, T>,
        wanted: W,
    ) -> impl Iterator<Item = &'a T> + use<'a, T, W> {
        let mut node = &*self.0;
        // For each level above the current leaf, the children that are still to be visited.
        let mut path = Vec::<slice::Iter<'a, Child<T>>>::new();
        let mut leaf = loop {
            match node {
                Node::Leaf(items) => break items[position(items, before)..].iter(),
                Node::Branch(children) => {
                    let at = child_at(children, before);
                    path.push(children[at + 1..].iter());
                    node = &children[at].node;
                }
            }
        };
        std::iter::from_fn(move || {
            while leaf.len() == 0 {
                // Go on with the next wanted child of the lowest level, or go up if it has none. An empty path ends the
                // iteration.
                match path.last_mut()?.find(|child| wanted(&child.summary)).map(|child| &*child.node) {
                    Some(Node::Leaf(items)) => leaf = items.iter(),
                    Some(Node::Branch(children)) => path.push(children.iter()),
                    None => drop(path.pop()),
                }
            }
            leaf.next()
        })
    }

    /// Counts between two positions. `known` gives the count of a subtree or an item, if its summary decides that.
    pub fn count(&self, from: Before<'_, T>, to: Before<'_, T>, known: impl Fn(&T::Summary) -> Option<u64>) -> u64 {
        self.0.count(Some(from), Some(to), &known)
    }

    /// Gives `change` a leaf and the position in it. The item before the position is in the same leaf, if there is one.
    /// `change` may add or remove one item.
    pub fn edit<R>(&mut self, before: impl Fn(&T) -> bool, change: impl FnOnce(&mut Vec<T>, usize) -> R) -> R {
        let root = Arc::make_mut(&mut self.0);
        let result = root.edit(&before, change);
        // The tree grows by a level if the root is too wide, and shrinks by one if the root has a single child.
        if let Some(upper) = root.split() {
            self.0 = Arc::new(Node::Branch(vec![Child::new(Arc::clone(&self.0)), upper]));
        } else if let Node::Branch(children) = root
            && children.len() == 1
        {
            self.0 = children.remove(0).node;
        }
        result
    }

    pub fn insert(&mut self, before: impl Fn(&T) -> bool, item: T) {
        self.edit(before, |items, at| items.insert(at, item));
    }

    /// Removes the item after which `before` no longer holds.
    pub fn remove_last(&mut self, before: impl Fn(&T) -> bool) -> Option<T> {
        self.edit(before, |items, at| Some(items.remove(at.checked_sub(1)?)))
    }
}

impl<T: Item> Node<T> {
    /// A bound is `None` if the whole node is within it.
    fn count(
        &self,
        from: Option<Before<'_, T>>,
        to: Option<Before<'_, T>>,
        known: &impl Fn(&T::Summary) -> Option<u64>,
    ) -> u64 {
        match self {
            Node::Leaf(items) => {
                let items = &items[from.map_or(0, |from| position(items, from))..];
                let items = &items[..to.map_or(items.len(), |to| position(items, to))];
                items.iter().filter_map(|item| known(&item.summary())).sum()
            }
            Node::Branch(children) => {
                let first = from.map_or(0, |from| child_at(children, from));
                let last = to.map_or(children.len() - 1, |to| child_at(children, to));
                let count = |at: usize| {
                    let from = if at == first { from } else { None };
                    let to = if at == last { to } else { None };
                    // The summary helps only if no bound cuts through the child.
                    let is_fully_inside = from.is_none() && to.is_none();
                    let whole = if is_fully_inside { known(&children[at].summary) } else { None };
                    whole.unwrap_or_else(|| children[at].node.count(from, to, known))
                };
                (first..=last).map(count).sum()
            }
        }
    }

    /// Edits a leaf below this node, and then rebalances the child on the way to it.
    fn edit<R>(&mut self, before: &impl Fn(&T) -> bool, change: impl FnOnce(&mut Vec<T>, usize) -> R) -> R {
        let children = match self {
            Node::Branch(children) => children,
            Node::Leaf(items) => {
                if items.len() == items.capacity() {
                    items.reserve_exact(GROWTH);
                }
                let at = position(items, before);
                return change(items, at);
            }
        };
        let mut at = child_at(children, before);
        let result = Arc::make_mut(&mut children[at].node).edit(before, change);
        // Merge a child that is too small with a neighbour. The split below divides the result if it is too large.
        if children[at].node.width() < WIDTH_MIN {
            // The neighbour is the left one, except for the first child. `at` becomes the left node of the pair.
            at = at.saturating_sub(1);
            let upper = Arc::unwrap_or_clone(children.remove(at + 1).node);
            Arc::make_mut(&mut children[at].node).append(upper);
        }
        if let Some(upper) = Arc::make_mut(&mut children[at].node).split() {
            children.insert(at + 1, upper);
        }
        // Refresh the child's first item and summary.
        children[at] = Child::new(Arc::clone(&children[at].node));
        result
    }

    fn width(&self) -> usize {
        match self {
            Node::Leaf(items) => items.len(),
            Node::Branch(children) => children.len(),
        }
    }

    fn append(&mut self, upper: Node<T>) {
        match (self, upper) {
            (Node::Leaf(items), Node::Leaf(upper)) => items.extend(upper),
            (Node::Branch(children), Node::Branch(upper)) => children.extend(upper),
            _ => unreachable!("all leaves have the same depth"),
        }
    }

    /// Takes the upper half of a node that is too wide.
    fn split(&mut self) -> Option<Child<T>> {
        fn upper_half<E>(entries: &mut Vec<E>) -> Vec<E> {
            let upper = entries.split_off(entries.len() / 2);
            entries.shrink_to_fit();
            upper
        }
        let upper = (self.width() > WIDTH_MAX).then(|| match self {
            Node::Leaf(items) => Node::Leaf(upper_half(items)),
            Node::Branch(children) => Node::Branch(upper_half(children)),
        });
        upper.map(|upper| Child::new(Arc::new(upper)))
    }
}

impl<T: Item> Child<T> {
    fn new(node: Arc<Node<T>>) -> Self {
        let (first, summary) = match &*node {
            Node::Leaf(items) => (&items[0], items.iter().map(T::summary).reduce(Add::add)),
            Node::Branch(children) => (&children[0].first, children.iter().map(|child| child.summary).reduce(Add::add)),
        };
        Child { first: first.clone(), summary: summary.expect("only the root may be empty"), node }
    }
}

/// The index of the child that has the last item before the position, or 0 if there is no such item.
fn child_at<T: Item>(children: &[Child<T>], before: impl Fn(&T) -> bool) -> usize {
    // Without the first child, the number of children that begin before the position is the index of the last one.
    position(&children[1..], |child| before(&child.first))
}

/// The number of entries for which `before` holds.
///
/// This is a linear scan, not a binary search. Each comparison follows a pointer, and in a scan the processor overlaps
/// these cache misses. The scan begins at the end, where the history is mostly read, and first checks only every fourth
/// entry.
fn position<E>(entries: &[E], before: impl Fn(&E) -> bool) -> usize {
    let Some(group) = entries.chunks(STRIDE).rposition(|group| before(&group[0])) else { return 0 };
    // `before` holds for the first entry of this group, and for none of later groups. So only the rest of the group is
    // left.
    let second = group * STRIDE + 1;
    second + entries[second..].iter().take(STRIDE - 1).filter(|entry| before(entry)).count()
}

/// `position` first checks only every entry at this distance.
const STRIDE: usize = 4;
/// The most entries of a node. Tests use small nodes, to get deep trees from few keys.
const WIDTH_MAX: usize = if cfg!(test) { 8 } else { 32 };
const WIDTH_MIN: usize = WIDTH_MAX / 4;
/// A leaf grows by this many items, because doubling would waste memory.
const GROWTH: usize = 6;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use slimcluster_sim::Random;

    use super::*;

    impl Item for u64 {
        type Summary = u64;

        fn summary(&self) -> u64 {
            self % 2
        }
    }

    /// The widths of all nodes below this one.
    fn widths(node: &Node<u64>) -> Vec<usize> {
        let Node::Branch(children) = node else { return Vec::new() };
        children.iter().flat_map(|child| widths(&child.node).into_iter().chain([child.node.width()])).collect()
    }

    #[test]
    fn nodes_split_above_eight_entries_and_merge_below_two() {
        let mut tree = Tree::default();
        (0..8).for_each(|item| tree.insert(|_| true, item));
        assert!(matches!(&*tree.0, Node::Leaf(items) if items.capacity() == 2 * GROWTH));
        (8..16).for_each(|item| tree.insert(|_| true, item));
        assert_eq!(widths(&tree.0), [4, 4, 8]);
        let mut remove = |item| tree.remove_last(|other| *other <= item).map(|_| widths(&tree.0)).unwrap();
        assert_eq!([4, 5, 6].map(&mut remove), [&[4, 3, 8][..], &[4, 2, 8], &[5, 8]]);
    }

    #[test]
    fn it_agrees_with_a_sorted_set_and_its_clones_never_change() {
        let (mut rng, mut tree, mut set, mut clones) = (Random::new(1), Tree::default(), BTreeSet::new(), Vec::new());
        for step in 0..20_000 {
            let (low, high, is_growing) = (rng.below(600), rng.below(600), step / 5_000 % 2 == 0);
            if !is_growing || rng.chance(1, 4) {
                let last = set.range(..=low).next_back().copied();
                assert_eq!(tree.remove_last(|item| *item <= low), last.and_then(|last| set.take(&last)));
            } else if set.insert(low) {
                tree.insert(|item| *item < low, low);
            }
            let odd = || set.range(low..).filter(|item| *item % 2 == 1);
            assert_eq!(tree.last(|item| *item < high), set.range(..high).next_back());
            assert!(tree.iter_from(&|item| *item < low, |odd| *odd > 0).filter(|item| *item % 2 == 1).eq(odd()));
            let count = tree.count(&|item| *item < low, &|item| *item < high, |odd| Some(*odd));
            assert_eq!(count, odd().filter(|item| **item < high).count() as u64);
            clones.extend((step % 500 == 0).then(|| (tree.clone(), set.clone())));
        }
        assert!(clones.iter().all(|(tree, set)| tree.iter_from(&|_| false, |_| true).eq(set)));
    }
}
