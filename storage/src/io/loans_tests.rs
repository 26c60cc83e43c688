//! What a reader gets of lent pages, and how many of them there may be.

use std::io::{IoSlice, Read};
use std::net::{TcpListener, TcpStream};

use nix::fcntl::{SpliceFFlags, splice, vmsplice};

use super::*;
use crate::io::slabs::Slab;
use crate::io::{Chunk, ChunkPool};

const PIECE_BYTES: usize = 16 << 10;

fn pool_with_slabs(count: usize, lent_bytes_max: usize) -> ChunkPool {
    let pool = ChunkPool::new(count * SLAB_BYTES);
    (0..count).for_each(|_| pool.slabs().add(Slab::map().unwrap()));
    pool.slabs().lender().set_terms(true, lent_bytes_max);
    pool
}

fn filled(pool: &ChunkPool, bytes: usize, fill: u8) -> Chunk {
    pool.chunk(bytes).inspect(|chunk| _ = chunk.append(&vec![fill; bytes])).unwrap()
}

/// The bytes that a reader gets who stalls while the only slab is filled ten more times.
fn read_after_ten_turns() -> Vec<u8> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let mut reader = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
    let (socket, _) = listener.accept().unwrap();
    let (from_pipe, into_pipe) = nix::unistd::pipe().unwrap();
    let pool = pool_with_slabs(1, SLAB_BYTES);
    let slice = filled(&pool, PIECE_BYTES, 1).share(0..PIECE_BYTES);
    // The end of a loan proves nothing, so it must not matter.
    drop(slice.lend().unwrap());
    assert_eq!(vmsplice(&into_pipe, &[IoSlice::new(slice.as_ref())], SpliceFFlags::empty()), Ok(PIECE_BYTES));
    assert_eq!(splice(&from_pipe, None, &socket, None, PIECE_BYTES, SpliceFFlags::empty()), Ok(PIECE_BYTES));
    let address = slice.as_ref().as_ptr();
    drop(slice);
    for turn in 2..12 {
        while let Some(lent) = pool.slabs().take_lent() {
            pool.slabs().put_renewed(lent.renewed());
        }
        assert_eq!(filled(&pool, PIECE_BYTES, turn).bytes().as_ptr(), address);
    }
    let mut got = vec![0; PIECE_BYTES];
    reader.read_exact(&mut got).unwrap();
    got
}

#[test]
fn a_reader_that_stalls_gets_its_own_bytes() {
    assert!(read_after_ten_turns() == [1; PIECE_BYTES]);
}

#[test]
#[cfg(debug_assertions)]
fn the_reuse_of_a_lent_page_is_found() {
    crate::planted::plant(Some(crate::planted::Bug::LentPageReused));
    assert!(read_after_ten_turns() == [11; PIECE_BYTES]);
}

#[test]
fn loans_count_by_huge_pages_and_end_at_their_limit() {
    let pool = pool_with_slabs(1, 2 * HUGE_PAGE_BYTES);
    let chunks = [1, 2, 3].map(|fill| filled(&pool, HUGE_PAGE_BYTES, fill));
    let lend = |chunk: usize, at: usize| chunks[chunk].share(at..at + 1).lend();
    let mut loans = vec![lend(0, 0).unwrap(), lend(0, 5000).unwrap(), lend(1, 0).unwrap()];
    assert_eq!(pool.slabs().lender().held_bytes(), 2 * HUGE_PAGE_BYTES);
    assert!(lend(2, 0).is_none() && lend(1, 9).is_some());
    loans.pop();
    assert!(lend(2, 0).is_some());
    drop(chunks);
    assert_eq!(pool.slabs().lender().held_bytes(), HUGE_PAGE_BYTES, "old pages count after their slab is used again");
    drop(loans);
    assert_eq!(pool.slabs().lender().held_bytes(), 0);
}

#[test]
fn only_a_slab_that_was_lent_is_renewed_and_other_memory_is_never_lent() {
    let pool = pool_with_slabs(1, SLAB_BYTES);
    drop(filled(&pool, PIECE_BYTES, 1));
    assert!(pool.slabs().take_lent().is_none());
    assert!(filled(&pool, SLAB_BYTES / 2, 1).share(0..1).lend().is_none(), "too large for a slab");
    let chunk = filled(&pool, PIECE_BYTES, 1);
    pool.slabs().lender().set_terms(false, SLAB_BYTES);
    assert!(chunk.share(0..1).lend().is_none());
    pool.slabs().lender().set_terms(true, SLAB_BYTES);
    assert!(chunk.share(0..1).lend().is_some());
    pool.slabs().lender().set_terms(false, SLAB_BYTES);
    assert!(chunk.share(0..1).lend().is_some(), "its renewal is due anyway");
    drop(chunk);
    assert!(filled(&pool, PIECE_BYTES, 2).share(0..1).lend().is_none(), "the allocator serves until the slab is renewed");
    assert!(pool.slabs().take_lent().is_some());
}
