//! The keys that say what the values of records are: one size or a mix, generated or from files.

use std::io::Read;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::reader::Reader;
use super::{Filler, VALUE_BYTES_MIN};
use crate::scenario::value_pool::{FillerBytes, ValuePool, Weighted};
use crate::units::Unit;

const VALUE_BYTES_MAX: usize = 16 << 20;
/// Most bytes of all values of a pool, which is in memory.
const POOL_BYTES_MAX: usize = 1 << 30;
const POOL_VALUES_MAX: usize = 1_000_000;
const SIZES_MAX: usize = 100;
/// Unless the scenario says otherwise, each size gets different values up to these bytes, so that a batch does not repeat one.
const DIFFERENT_BYTES: usize = 4 << 20;
const DIFFERENT_MIN: usize = 64;

const BYTES: &str = "producers.value_bytes";
const MIX: &str = "producers.value_mix";
const SHARE: &str = "producers.random_share";
const POOL: &str = "producers.value_pool";
pub(super) const FILE: &str = "producers.payload_file";
const COMPRESSED: &str = "producers.compressed_share";
const LINES: &str = "producers.payload_lines";

/// The values of a scenario.
pub(super) struct Values {
    pub(super) mean_bytes: u32,
    pub(super) filler: Filler,
    pub(super) pool: Option<Arc<ValuePool>>,
    pub(super) compressed_share: Option<f64>,
}

/// One size of a mix.
#[derive(Clone, Copy, Debug)]
struct Size {
    bytes: usize,
    weight: f64,
}

/// `batch_records` are the most records of a batch, if the scenario says so.
pub(super) fn read(r: &mut Reader, batch_records: Option<u32>) -> Result<Values, String> {
    let bytes =
        r.int(BYTES, 1024, VALUE_BYTES_MIN as i64..=VALUE_BYTES_MAX as i64, "bytes of each value, delivery header included")? as usize;
    let mix = r.text(MIX, "", "sizes with their weights instead, such as `100:90, 4KiB:9, 1MB:1`")?;
    let filler = r.variant("producers.filler", "random", "content of the values after the delivery header")?;
    let share = r.float(SHARE, 1.0, 0.0..=1.0, "share of each value that is `filler`; the rest is zeros")?;
    let different =
        r.int(POOL, 0, 0..=POOL_VALUES_MAX as i64, "different values of each size; 0: enough that a batch repeats none")? as usize;
    let file = r.path(FILE, "a file that is the value instead, or a folder of such files; the delivery header replaces 32 bytes")?;
    let by_lines = r.flag(LINES, false, "each line of these files is a value")?;
    let meaning = "with a codec, values get content whose batches shrink to this share of their bytes; 0: they get `filler`";
    let compressed_share = Some(r.float(COMPRESSED, 0.0, 0.0..=1.5, meaning)?).filter(|share| *share > 0.0);
    let pool = if let Some(path) = file {
        let mut others = [BYTES, MIX, SHARE, POOL, COMPRESSED, "producers.filler"].into_iter();
        if let Some(key) = others.find(|key| r.given().any(|given| given == *key)) {
            return Err(r.complain(key, format!("has no effect, because the values come from a file; --set {FILE}= drops the file")));
        }
        from_files(&path, by_lines).map_err(|why| r.complain(FILE, why))?
    } else if by_lines {
        return Err(r.complain(LINES, format!("needs {FILE}")));
    } else if !mix.trim().is_empty() {
        if r.given().any(|given| given == BYTES) {
            return Err(r.complain(BYTES, format!("has no effect beside {MIX}")));
        }
        let sizes = sizes(&mix).map_err(|why| r.complain(MIX, format!("{why}; for example \"100:90, 4KiB:10\"")))?;
        generate(&sizes, filler, share, different, batch_records).map_err(|why| r.complain(POOL, why))?
    } else if share < 1.0 || different > 0 || compressed_share.is_some() {
        generate(&[Size { bytes, weight: 1.0 }], filler, share, different, batch_records).map_err(|why| r.complain(POOL, why))?
    } else {
        return Ok(Values { mean_bytes: bytes as u32, filler, pool: None, compressed_share });
    };
    r.settle(BYTES, pool.mean());
    Ok(Values { mean_bytes: pool.mean(), filler, pool: Some(Arc::new(pool)), compressed_share })
}

/// The keys of a file that a key on the command line takes the place of.
pub(super) fn replaced_by(key: &str) -> &'static [&'static str] {
    match key {
        BYTES => &[MIX, FILE, LINES],
        MIX => &[BYTES, FILE, LINES],
        FILE => &[BYTES, MIX, SHARE, POOL, COMPRESSED, "producers.filler"],
        _ => &[],
    }
}

fn check_size(bytes: usize) -> Result<(), String> {
    if bytes < VALUE_BYTES_MIN as usize {
        return Err(format!("has {bytes} bytes, but a value needs {VALUE_BYTES_MIN} for the delivery header"));
    }
    if bytes > VALUE_BYTES_MAX { Err(format!("has more than {VALUE_BYTES_MAX} bytes, the most of a value")) } else { Ok(()) }
}

fn sizes(mix: &str) -> Result<Vec<Size>, String> {
    let bytes = |size: &str| Unit::Bytes.parse(size).map(|bytes| bytes as usize).and_then(|bytes| check_size(bytes).map(|()| bytes));
    Ok(weighted(mix, bytes)?.into_iter().map(|(bytes, weight)| Size { bytes, weight }).collect())
}

/// The sizes of `SIZE:WEIGHT, ...` that have a weight.
pub(super) fn weighted<T>(mix: &str, size_of: impl Fn(&str) -> Result<T, String>) -> Result<Vec<(T, f64)>, String> {
    let entry = |part: &str| {
        let (size, weight) = part.split_once(':').ok_or_else(|| format!("`{}` is not SIZE:WEIGHT", part.trim()))?;
        let size = size_of(size).map_err(|why| if why.starts_with('`') { why } else { format!("`{}` {why}", part.trim()) })?;
        let number = weight.trim().trim_end_matches('%').trim().parse().ok().filter(|weight| (0.0..1e15).contains(weight));
        Ok((size, number.ok_or_else(|| format!("`{}` is not a weight", weight.trim()))?))
    };
    let mut sizes = mix.split(',').filter(|part| !part.trim().is_empty()).map(entry).collect::<Result<Vec<(T, f64)>, String>>()?;
    sizes.retain(|(_, weight)| *weight > 0.0);
    if !(1..=SIZES_MAX).contains(&sizes.len()) {
        return Err(format!("it needs 1 to {SIZES_MAX} sizes with a weight above 0"));
    }
    Ok(sizes)
}

fn generate(sizes: &[Size], filler: Filler, share: f64, different: usize, batch_records: Option<u32>) -> Result<ValuePool, String> {
    let weights: f64 = sizes.iter().map(|size| size.weight).sum();
    let count_of = |size: &Size| {
        let most = (DIFFERENT_BYTES / size.bytes).max(1);
        // Successive records come back to a value after more than a third of all.
        let enough = batch_records.map_or(most, |records| (3.0 * f64::from(records) * size.weight / weights) as usize + DIFFERENT_MIN);
        if different > 0 { different } else { enough.min(most) }
    };
    let total: usize = sizes.iter().map(|size| size.bytes * count_of(size)).sum();
    if total > POOL_BYTES_MAX {
        return Err(format!("these values would take {} MiB of memory, and the limit is {}", total >> 20, POOL_BYTES_MAX >> 20));
    }
    let mut source = FillerBytes::new(filler);
    let mut bytes = Vec::with_capacity(total);
    let mut values = Vec::new();
    for size in sizes {
        for _ in 0..count_of(size) {
            let range = bytes.len()..bytes.len() + size.bytes;
            source.append(&mut bytes, (size.bytes as f64 * share) as usize);
            bytes.resize(range.end, 0);
            values.push(Weighted { range, weight: size.weight / count_of(size) as f64 });
        }
    }
    ValuePool::new(bytes, &values).ok_or_else(|| "there are no values".to_owned())
}

/// The file, or the files of the folder by name, without hidden ones.
fn files(path: &Path) -> std::io::Result<Vec<PathBuf>> {
    if !std::fs::metadata(path)?.is_dir() {
        return Ok(vec![path.to_owned()]);
    }
    let entries = std::fs::read_dir(path)?.take(POOL_VALUES_MAX + 1).map(|entry| entry.map(|entry| entry.path()));
    let mut files = entries.collect::<std::io::Result<Vec<_>>>()?;
    files.retain(|file| file.is_file() && file.file_name().is_some_and(|name| !name.as_encoded_bytes().starts_with(b".")));
    files.sort();
    Ok(files)
}

pub(super) fn from_files(path: &Path, by_lines: bool) -> Result<ValuePool, String> {
    let mut bytes = Vec::new();
    let mut values = Vec::new();
    for file in files(path).map_err(|error| format!("{}: {error}", path.display()))? {
        let name = file.display();
        // Reading a pipe could block forever.
        if !file.is_file() {
            return Err(format!("{name} is not a regular file"));
        }
        let mut at = bytes.len();
        let room = if by_lines { POOL_BYTES_MAX - at } else { VALUE_BYTES_MAX };
        let read = std::fs::File::open(&file).and_then(|file| file.take(room as u64 + 1).read_to_end(&mut bytes));
        read.map_err(|error| format!("{name}: {error}"))?;
        if !by_lines {
            check_size(bytes.len() - at).map_err(|why| format!("{name} {why}"))?;
            values.push(Weighted { range: at..bytes.len(), weight: 1.0 });
        } else if bytes.len() <= POOL_BYTES_MAX {
            let text = coreline_text::encoding::to_utf8(&bytes[at..]).map_err(|why| format!("{name} {why}"))?;
            bytes.truncate(at);
            bytes.extend(text);
            for (number, line) in bytes[at..].split(|byte| *byte == b'\n').enumerate() {
                let value = line.strip_suffix(b"\r").unwrap_or(line);
                if !value.is_empty() && values.len() <= POOL_VALUES_MAX {
                    check_size(value.len()).map_err(|why| format!("line {} of {name} {why}", number + 1))?;
                    values.push(Weighted { range: at..at + value.len(), weight: 1.0 });
                }
                at += line.len() + 1;
            }
        }
        if bytes.len() > POOL_BYTES_MAX || values.len() > POOL_VALUES_MAX {
            return Err(format!("{} has more than {POOL_VALUES_MAX} values or {} MiB", path.display(), POOL_BYTES_MAX >> 20));
        }
    }
    ValuePool::new(bytes, &values).ok_or_else(|| format!("{} has no values", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thousand_records_of_any_strand_have_the_mix() {
        let pool = generate(&sizes("100:90, 4KiB: 9%, 50kB:1, 70:0").expect("sound"), Filler::Random, 0.5, 3, None).expect("small");
        assert_eq!(pool.mean(), 959);
        for strand in [0, 1, 77_777] {
            let count = |bytes| (0..1_000).filter(|sequence| pool.len_of(strand, *sequence) == bytes).count();
            assert!(count(100).abs_diff(900) <= 3 && count(4_096).abs_diff(90) <= 3 && count(50_000).abs_diff(10) <= 3, "{strand}");
        }
        let (front, back) = pool.value(0, 0).split_at(50);
        assert!(front.iter().any(|byte| *byte != 0) && back == [0; 50]);
    }

    #[test]
    fn files_and_their_lines_become_values() {
        let dir = tempfile::tempdir().expect("a directory");
        let write = |name: &str, text: String| std::fs::write(dir.path().join(name), text).expect("written");
        write("a", format!("\u{feff}{}\r\n\r\n{}", "a".repeat(40), "b".repeat(50)));
        write("b", "c".repeat(60) + "\n");
        write(".hidden", "x".to_owned());
        let seen = |by_lines| {
            let pool = from_files(dir.path(), by_lines).expect("sound");
            (0..20).map(|sequence| pool.value(0, sequence).to_vec()).collect::<std::collections::BTreeSet<_>>()
        };
        assert_eq!(seen(true), [vec![b'a'; 40], vec![b'b'; 50], vec![b'c'; 60]].into());
        assert_eq!(seen(false).iter().map(Vec::len).collect::<Vec<_>>(), [61, 97]);
        write("b", "c".repeat(60) + "\nshort\n");
        assert!(from_files(dir.path(), true).is_err_and(|why| why.starts_with("line 2 of") && why.contains("has 5 bytes")));
    }
}
