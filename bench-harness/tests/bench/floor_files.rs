//! Reads the storing floor's files as a recovery would, by the format that `src/floor/store/` describes.

const BLOCK: usize = 4096;

/// The bytes of a partition, from its own file and the journal files.
pub(crate) fn partition(mut own: Vec<u8>, journals: &[&[u8]], topic: u64, partition: u32) -> Vec<u8> {
    for journal in journals {
        let mut reader = Reader { bytes: journal, at: 0 };
        let mut last = None;
        while reader.at < journal.len() {
            let number = reader.number(8);
            if number == 0 || last.replace(number).is_some_and(|last| last + 1 != number) {
                break;
            }
            let entries: Vec<Entry<'_>> = (0..reader.number(4)).map(|_| reader.entry()).collect();
            reader.at = reader.at.next_multiple_of(BLOCK);
            for entry in entries {
                let blocks = reader.take(entry.blocks * BLOCK);
                if (entry.topic, entry.partition) == (topic as usize, partition as usize) {
                    put(&mut own, entry.position, &[entry.head, blocks, entry.rest].concat());
                }
            }
        }
    }
    own
}

/// Writes as to a file.
pub(crate) fn put(file: &mut Vec<u8>, position: usize, bytes: &[u8]) {
    let end = position + bytes.len();
    file.extend_from_slice(&vec![0; end.saturating_sub(file.len())]);
    file[position..end].copy_from_slice(bytes);
}

struct Entry<'a> {
    topic: usize,
    partition: usize,
    position: usize,
    head: &'a [u8],
    blocks: usize,
    rest: &'a [u8],
}

struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Reader<'a> {
    fn take(&mut self, count: usize) -> &'a [u8] {
        self.at += count;
        &self.bytes[self.at - count..self.at]
    }

    fn number(&mut self, bytes: usize) -> usize {
        self.take(bytes).iter().fold(0, |number, byte| number << 8 | usize::from(*byte))
    }

    fn entry(&mut self) -> Entry<'a> {
        let [topic, partition, position, head, blocks, rest] = [8, 4, 8, 4, 4, 4].map(|bytes| self.number(bytes));
        Entry { topic, partition, position, head: self.take(head), blocks, rest: self.take(rest) }
    }
}
