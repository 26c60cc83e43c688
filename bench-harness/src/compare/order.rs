//! The order of the blocks of a comparison. Pure.

use crate::result::comparison::{Block, Side};

/// Pairs A B, B A, A B and so on. Pairs of one target against itself (A A, B B, A A, ...) are spread evenly between them.
pub fn blocks(pairs: usize, noise_pairs: usize) -> impl Iterator<Item = Block> {
    let real = move |pair: usize| {
        let order = if pair.is_multiple_of(2) { [Side::A, Side::B] } else { [Side::B, Side::A] };
        order.map(|side| Block { side, pair, noise: false, level: None })
    };
    let noise = |pair: usize| {
        let side = if pair.is_multiple_of(2) { Side::A } else { Side::B };
        [Block { side, pair, noise: true, level: None }; 2]
    };
    (0..=pairs).flat_map(move |done| {
        let here = (0..noise_pairs).filter(move |pair| place(*pair, noise_pairs, pairs) == done).flat_map(noise);
        here.chain((done < pairs).then(|| real(done)).into_iter().flatten())
    })
}

/// How many pairs of A and B come before a noise pair: never none and never all of them, if there are at least two.
fn place(pair: usize, noise_pairs: usize, pairs: usize) -> usize {
    let (nth, parts) = (pair + 1, noise_pairs + 1);
    // Rounded to the nearest.
    let place = (2 * nth * pairs + parts) / (2 * parts);
    if pairs < 2 { place } else { place.clamp(1, pairs - 1) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order(pairs: usize, noise_pairs: usize) -> String {
        let name = |block: Block| if block.noise { block.side.to_string().to_lowercase() } else { block.side.to_string() };
        blocks(pairs, noise_pairs).map(name).collect()
    }

    #[test]
    fn noise_pairs_of_both_are_between_the_others() {
        assert_eq!(order(4, 0), "ABBAABBA");
        assert_eq!(order(4, 3), "ABaaBAbbABaaBA");
        assert_eq!(order(4, 4), "ABaaBAbbaaABbbBA");
        assert_eq!(order(10, 2), "ABBAABaaBAABBAABbbBAABBA");
        assert_eq!(order(2, 4), "ABaabbaabbBA");
        assert_eq!(order(1, 2), "aaABbb");
        assert_eq!(order(0, 0), "");
    }
}
