//! A map whose values get consecutive numbers, and usually leave in the same order.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

/// Every number from the lowest one on takes memory. So the owner must limit `next() - lowest()`.
#[derive(Debug)]
pub(super) struct Numbered<T> {
    lowest: u64,
    // Invariant: the first slot has a value.
    slots: VecDeque<Option<T>>,
}

impl<T> Numbered<T> {
    pub(super) fn new(first: u64) -> Self {
        Numbered { lowest: first, slots: VecDeque::new() }
    }

    /// The lowest number with a value, or else the next number.
    pub(super) fn lowest(&self) -> u64 {
        self.lowest
    }

    pub(super) fn next(&self) -> u64 {
        self.lowest + self.slots.len() as u64
    }

    pub(super) fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    /// The value gets the next number.
    pub(super) fn push(&mut self, value: T) {
        self.slots.push_back(Some(value));
    }

    pub(super) fn get(&self, number: u64) -> Option<&T> {
        self.slots.get(self.position(number)?)?.as_ref()
    }

    pub(super) fn get_mut(&mut self, number: u64) -> Option<&mut T> {
        self.slots.get_mut(self.position(number)?)?.as_mut()
    }

    pub(super) fn remove(&mut self, number: u64) -> Option<T> {
        let value = self.slots.get_mut(self.position(number)?)?.take();
        while let Some(None) = self.slots.front() {
            self.slots.pop_front();
            self.lowest += 1;
        }
        value
    }

    pub(super) fn range(&self, numbers: RangeInclusive<u64>) -> impl Iterator<Item = (u64, &T)> {
        let numbers = self.lowest.max(*numbers.start())..=self.next().min(*numbers.end());
        numbers.filter_map(|number| Some((number, self.get(number)?)))
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (u64, &T)> {
        self.range(0..=u64::MAX)
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = (u64, &mut T)> {
        (self.lowest..).zip(&mut self.slots).filter_map(|(number, slot)| Some((number, slot.as_mut()?)))
    }

    fn position(&self, number: u64) -> Option<usize> {
        usize::try_from(number.checked_sub(self.lowest)?).ok()
    }
}
