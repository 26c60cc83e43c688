//! `Memory`: a store in memory whose requests fail as a test says. For simulations and tests.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::objects::Objects;

/// What becomes of one request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It works.
    Served,
    /// It fails without an effect.
    Refused,
    /// It takes effect, and its answer is lost.
    Unanswered,
    /// It fails. A write still takes effect, at [`Memory::land_late_writes`].
    Late,
}

/// The store.
pub struct Memory {
    state: Mutex<State>,
}

struct State {
    objects: BTreeMap<String, Vec<u8>>,
    late: Vec<(String, Vec<u8>)>,
    fate: Box<dyn FnMut(&str) -> Fate + Send>,
    requests: u64,
}

impl Default for Memory {
    fn default() -> Memory {
        Memory { state: Mutex::new(State { objects: BTreeMap::new(), late: Vec::new(), fate: Box::new(|_| Fate::Served), requests: 0 }) }
    }
}

impl Memory {
    /// Lets `fate` decide each further request by the name of its object or folder.
    pub fn decide_with(&self, fate: impl FnMut(&str) -> Fate + Send + 'static) {
        self.state().fate = Box::new(fate);
    }

    /// Completes the writes that were late.
    pub fn land_late_writes(&self) {
        let state = &mut *self.state();
        state.objects.extend(state.late.drain(..));
    }

    /// Looks at the objects or changes them, without a request.
    pub fn with_objects<T>(&self, look: impl FnOnce(&mut BTreeMap<String, Vec<u8>>) -> T) -> T {
        look(&mut self.state().objects)
    }

    /// The number of requests so far.
    pub fn requests(&self) -> u64 {
        self.state().requests
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn serve<T>(
        &self,
        name: &str,
        late: Option<&[u8]>,
        work: impl FnOnce(&mut BTreeMap<String, Vec<u8>>) -> io::Result<T>,
    ) -> io::Result<T> {
        let state = &mut *self.state();
        state.requests += 1;
        match (state.fate)(name) {
            Fate::Served => return work(&mut state.objects),
            Fate::Refused => {}
            Fate::Unanswered => drop(work(&mut state.objects)),
            Fate::Late => state.late.extend(late.map(|bytes| (name.to_owned(), bytes.to_vec()))),
        }
        Err(ErrorKind::TimedOut.into())
    }
}

impl Objects for Memory {
    fn url(&self) -> String {
        "memory".to_owned()
    }

    fn read(&self, name: &str, position: u64, bytes: usize) -> io::Result<Vec<u8>> {
        self.serve(name, None, |objects| {
            let object = objects.get(name).ok_or(ErrorKind::NotFound)?;
            Ok(object.get(position as usize..position as usize + bytes).ok_or(ErrorKind::UnexpectedEof)?.to_vec())
        })
    }

    fn write(&self, name: &str, bytes: &[u8], is_new: bool) -> io::Result<()> {
        self.serve(name, Some(bytes).filter(|_| !is_new), |objects| {
            if is_new && objects.contains_key(name) {
                return Err(ErrorKind::AlreadyExists.into());
            }
            objects.insert(name.to_owned(), bytes.to_vec());
            Ok(())
        })
    }

    fn list(&self, folder: &str) -> io::Result<BTreeMap<String, u64>> {
        let prefix = format!("{folder}/");
        self.serve(folder, None, |objects| {
            let below = objects.range(prefix.clone()..).take_while(|(name, _)| name.starts_with(&prefix));
            Ok(below.map(|(name, bytes)| (name.clone(), bytes.len() as u64)).collect())
        })
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.serve(name, None, |objects| {
            objects.remove(name);
            Ok(())
        })
    }
}
