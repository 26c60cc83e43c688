//! Memory of the caller for one vectored write. The operation keeps it until the kernel is done, also if nobody waits any more.

use std::{fmt, rc::Rc};

/// What has the bytes of a write. They must stay where they are as long as it lives.
pub trait Parts {
    fn parts(&self) -> Vec<&[u8]>;
}

pub(crate) struct HeldParts {
    pub(crate) vectors: Vec<libc::iovec>,
    _owner: Rc<dyn Parts>,
}

impl HeldParts {
    pub(crate) fn new(owner: Rc<dyn Parts>) -> HeldParts {
        let vector = |part: &[u8]| libc::iovec { iov_base: part.as_ptr().cast_mut().cast(), iov_len: part.len() };
        let vectors = owner.parts().into_iter().map(vector).collect();
        HeldParts { vectors, _owner: owner }
    }
}

impl fmt::Debug for HeldParts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} parts", self.vectors.len())
    }
}
