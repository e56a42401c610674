//! Simple-8b: words of 64 bits that each hold several unsigned numbers of equal width. `column` stores its deltas in them.
//!
//! The lowest four bits of a word select the width (Anh and Moffat, "Index compression using 64-bit words", 2010). MongoDB adds:
//! - A slot with all bits set is a skip: the row has no value.
//! - Selectors 7 and 8 have four more bits. These can select slots that begin with the count of a number's trailing zeros.
//! - Selector 15 repeats the previous slot, a multiple of 120 times.

/// The widths of the slots of selectors 1 to 14, in bits.
const PLAIN_BITS: [u32; 14] = [1, 2, 3, 4, 5, 6, 7, 8, 10, 12, 15, 20, 30, 60];
/// The widths for extensions 1 to 9 of selector 7.
const SEVEN_BITS: [u32; 9] = [6, 7, 8, 9, 11, 14, 18, 28, 56];
/// The widths for extensions 1 to 13 of selector 8.
const EIGHT_BITS: [u32; 13] = [8, 9, 11, 14, 18, 28, 56, 9, 11, 14, 18, 28, 56];
/// The length of a run is a multiple of this.
const RUN_SLOTS: u32 = 120;

/// The slots of one word that were not read yet. `None` is a skip.
#[derive(Clone, Copy)]
pub(super) struct Word {
    payload: u64,
    remaining: u32,
    /// `None` for a run.
    layout: Option<Layout>,
    /// The slot that was read last, which a run repeats.
    previous: Option<u128>,
}

#[derive(Clone, Copy)]
struct Layout {
    slot_bits: u32,
    /// The width of the count of trailing zeros.
    count_bits: u32,
    /// The zeros that one unit of the count stands for.
    zeros_per_count: u32,
}

impl Word {
    /// The state before the first word. A run that follows repeats zero.
    pub(super) const START: Word = Word { payload: 0, remaining: 0, layout: None, previous: Some(0) };

    /// The word that follows this one, with at least one slot. `None` if its selector is unknown.
    pub(super) fn followed_by(self, word: u64) -> Option<Word> {
        let (selector, extension) = ((word & 0xF) as usize, (word >> 4 & 0xF) as usize);
        let (slot_bits, count_bits, zeros_per_count) = match (selector, extension) {
            (15, _) => {
                return Some(Word { remaining: (extension as u32 + 1) * RUN_SLOTS, layout: None, ..self });
            }
            (7, 1..) => (*SEVEN_BITS.get(extension - 1)?, 4, 1),
            (8, 1..) => (*EIGHT_BITS.get(extension - 1)?, if extension < 8 { 4 } else { 5 }, 4),
            _ => (*PLAIN_BITS.get(selector.checked_sub(1)?)?, 0, 0),
        };
        let header_bits = if matches!(selector, 7 | 8) { 8 } else { 4 };
        Some(Word {
            payload: word >> header_bits,
            remaining: (64 - header_bits) / slot_bits,
            layout: Some(Layout { slot_bits, count_bits, zeros_per_count }),
            ..self
        })
    }

    /// Whether all slots were read.
    pub(super) fn is_exhausted(&self) -> bool {
        self.remaining == 0
    }

    /// Reads a slot of a word that is not exhausted.
    pub(super) fn take(&mut self) -> Option<u128> {
        self.remaining = self.remaining.saturating_sub(1);
        if let Some(Layout { slot_bits, count_bits, zeros_per_count }) = self.layout {
            let all_set = (1 << slot_bits) - 1;
            let slot = self.payload & all_set;
            self.payload >>= slot_bits;
            // At most 31 * 4.
            let zeros = (slot & ((1 << count_bits) - 1)) as u32 * zeros_per_count;
            self.previous = (slot != all_set).then(|| u128::from(slot >> count_bits) << zeros);
        }
        self.previous
    }
}
