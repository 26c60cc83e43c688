//! Reads the little-endian fields of a producer snapshot or of a file of aborted transactions.

/// The bytes that are not read yet.
pub(super) struct Fields<'a> {
    pub(super) bytes: &'a [u8],
}

impl Fields<'_> {
    fn take<const N: usize>(&mut self) -> Result<[u8; N], &'static str> {
        let (head, rest) = self.bytes.split_first_chunk::<N>().ok_or("cut short")?;
        self.bytes = rest;
        Ok(*head)
    }

    pub(super) fn i64(&mut self) -> Result<i64, &'static str> {
        Ok(i64::from_le_bytes(self.take()?))
    }

    pub(super) fn i32(&mut self) -> Result<i32, &'static str> {
        Ok(i32::from_le_bytes(self.take()?))
    }

    pub(super) fn u32(&mut self) -> Result<u32, &'static str> {
        Ok(u32::from_le_bytes(self.take()?))
    }

    pub(super) fn i16(&mut self) -> Result<i16, &'static str> {
        Ok(i16::from_le_bytes(self.take()?))
    }

    /// A count and that many elements. Memory grows with what is read, not with the count.
    pub(super) fn list<T>(&mut self, element: impl Fn(&mut Self) -> Result<T, &'static str>) -> Result<Vec<T>, &'static str> {
        let mut all = Vec::new();
        for _ in 0..self.u32()? {
            all.push(element(self)?);
        }
        Ok(all)
    }
}
