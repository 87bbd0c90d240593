//! A key range, in etcd's notation of `key` and `range_end`.

/// An empty `end` means only `key`. The end `\0` means all keys from `key` on. Any other end is exclusive.
#[derive(Clone, Copy)]
pub struct Span<'a> {
    pub key: &'a [u8],
    pub end: &'a [u8],
}

impl<'a> Span<'a> {
    pub const NO_END: &'static [u8] = b"\0";

    pub fn new(key: &'a [u8], end: &'a [u8]) -> Self {
        Span { key, end }
    }

    pub fn contains(self, key: &[u8]) -> bool {
        key >= self.key && self.reaches(key)
    }

    /// Whether `key` is not beyond the end of the span: it is within the span, or before it.
    pub fn reaches(self, key: &[u8]) -> bool {
        match self.end {
            [] => key <= self.key,
            Span::NO_END => true,
            end => key < end,
        }
    }
}
