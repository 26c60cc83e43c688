//! Rings, coalescing, channels and features of network devices by ethtool's netlink family, shown as files below `/@ethtool/DEVICE/`.
//!
//! Pure functions encode and decode the messages. Requests that the kernel or the driver does not support have no files. No external
//! program is run.

use std::io;
use std::time::Instant;

use netlink_packet_core::{NLA_F_NESTED as NESTED, NLM_F_ACK};

use crate::facts::part;
use crate::netlink::{Channel, attributes, put};
use crate::snapshot::Snapshot;

const FAMILY: &str = "ethtool";
const HEADER: u16 = 1;
const DEVICE_NAME: u16 = 2;
const FEATURES_GET: u8 = 11;
const FEATURES_SET: u8 = 12;
/// Features that the device can change, requested ones, active ones.
const FEATURES_HARDWARE: u16 = 2;
const FEATURES_WANTED: u16 = 3;
const FEATURES_ACTIVE: u16 = 4;
/// Attributes of a feature set: no mask, list, entry; of an entry: name, active.
const SET_NO_MASK: u16 = 1;
const SET_LIST: u16 = 3;
const SET_ENTRY: u16 = 1;
const ENTRY_NAME: u16 = 2;
const ENTRY_ON: u16 = 3;

/// A kind of request: folder, get command, set command, and its values.
struct Question {
    folder: &'static str,
    get: u8,
    set: u8,
    values: &'static [Attribute],
}

impl Question {
    /// Features are named in the messages; only those that the device can change are shown.
    fn is_features(&self) -> bool {
        self.get == FEATURES_GET
    }
}

/// A value: file name, attribute, width in bytes.
struct Attribute {
    name: &'static str,
    id: u16,
    bytes: usize,
}

const fn switch(name: &'static str) -> Attribute {
    Attribute { name, id: 0, bytes: 1 }
}

const fn wide(name: &'static str, id: u16) -> Attribute {
    Attribute { name, id, bytes: 4 }
}

/// Numbers of `linux/ethtool_netlink.h`.
const QUESTIONS: &[Question] = &[
    Question { folder: "rings", get: 15, set: 16, values: &[wide("rx_max", 2), wide("tx_max", 5), wide("rx", 6), wide("tx", 9)] },
    Question { folder: "channels", get: 17, set: 18, values: &[wide("combined_max", 5), wide("combined", 9)] },
    Question {
        folder: "coalesce",
        get: 19,
        set: 20,
        values: &[wide("rx_usecs", 2), wide("tx_usecs", 6), Attribute { name: "adaptive_rx", id: 11, bytes: 1 }],
    },
    Question {
        folder: "features",
        get: FEATURES_GET,
        set: FEATURES_SET,
        values: &[
            switch("rx-gro"),
            switch("rx-lro"),
            switch("rx-ntuple-filter"),
            switch("tx-generic-segmentation"),
            switch("tx-tcp-segmentation"),
        ],
    },
];

/// Adds the values of each device with a driver.
pub(crate) fn read_into(snapshot: &mut Snapshot, deadline: Option<Instant>) {
    let devices: Vec<String> = snapshot.matching("/sys/class/net/*/device@").map(|(path, _)| part(path, 4).to_owned()).collect();
    let channel = Channel::open(FAMILY);
    for device in devices {
        for question in QUESTIONS {
            if snapshot.is_late(deadline) {
                return;
            }
            let path = |name: &str| format!("/@ethtool/{device}/{}/{name}", question.folder);
            let answer = channel.as_ref().map(|channel| get(channel, question, &device));
            match answer.as_ref().map(Result::as_ref) {
                Ok(Ok(answer)) => values(question, answer).iter().for_each(|(name, value)| snapshot.insert(path(name), value.to_string())),
                Ok(Err(error)) | Err(&error) => question.values.iter().for_each(|value| snapshot.note(path(value.name), error)),
            }
        }
    }
}

fn get(channel: &Channel, question: &Question, device: &str) -> io::Result<Vec<u8>> {
    channel.ask(question.get, 0, &device_header(device))
}

/// One value.
pub(crate) fn read(path: &str) -> io::Result<String> {
    let (device, question, attribute) = parse_path(path)?;
    let answer = get(&Channel::open(FAMILY)?, question, device)?;
    let found = values(question, &answer).into_iter().find(|(name, _)| *name == attribute.name);
    found.map(|(_, value)| value.to_string()).ok_or_else(|| io::ErrorKind::NotFound.into())
}

/// Sets one value.
pub(crate) fn write(path: &str, text: &str) -> io::Result<()> {
    let (device, question, attribute) = parse_path(path)?;
    let value: u32 = text.parse().map_err(|_| io::Error::from(io::ErrorKind::InvalidInput))?;
    let bytes = value.to_ne_bytes();
    let value = match attribute.bytes {
        1 if value <= 1 => vec![u8::from(value == 1)],
        1 => return Err(io::ErrorKind::InvalidInput.into()),
        _ => bytes.to_vec(),
    };
    let setting = if question.is_features() { wanted_switch(attribute.name, value == [1]) } else { put(attribute.id, &value) };
    Channel::open(FAMILY)?.ask(question.set, NLM_F_ACK, &[device_header(device), setting].concat()).map(drop)
}

/// A request that changes one feature.
fn wanted_switch(name: &str, on: bool) -> Vec<u8> {
    let name = put(ENTRY_NAME, &[name.as_bytes(), &[0]].concat());
    let entry = if on { [name, put(ENTRY_ON, &[])].concat() } else { name };
    put(FEATURES_WANTED | NESTED, &put(SET_LIST | NESTED, &put(SET_ENTRY | NESTED, &entry)))
}

fn parse_path(path: &str) -> io::Result<(&str, &'static Question, &'static Attribute)> {
    let names: Vec<&str> = path.split('/').collect();
    let not_found = || io::Error::from(io::ErrorKind::NotFound);
    let ["", "@ethtool", device, folder, name] = names[..] else { return Err(not_found()) };
    let question = QUESTIONS.iter().find(|q| q.folder == folder).ok_or_else(not_found)?;
    let attribute = question.values.iter().find(|a| a.name == name).ok_or_else(not_found)?;
    Ok((device, question, attribute))
}

fn device_header(device: &str) -> Vec<u8> {
    // The kernel takes names of at most 15 bytes and their end.
    let name: Vec<u8> = device.bytes().take(15).chain([0]).collect();
    put(HEADER | NESTED, &put(DEVICE_NAME, &name))
}

fn values(question: &Question, answer: &[u8]) -> Vec<(&'static str, u32)> {
    if question.is_features() {
        return switches(question, answer);
    }
    let known = |id: u16| question.values.iter().find(move |a| a.id == id);
    let number = |bytes: &[u8]| -> Option<u32> {
        match bytes {
            [one] => Some(u32::from(*one)),
            _ => Some(u32::from_ne_bytes(bytes.get(..4)?.try_into().ok()?)),
        }
    };
    attributes(answer).filter_map(|(id, bytes)| Some((known(id)?.name, number(bytes)?))).collect()
}

/// The features that the device can change, with their state.
fn switches(question: &Question, answer: &[u8]) -> Vec<(&'static str, u32)> {
    let names_on = |set: u16| -> Vec<&[u8]> {
        let parts = || attributes(answer).filter(move |(id, _)| *id == set).flat_map(|(_, set)| attributes(set));
        // Without a mask every listed feature is active.
        let all = parts().any(|(id, _)| id == SET_NO_MASK);
        let entries = parts().filter(|(id, _)| *id == SET_LIST).flat_map(|(_, list)| attributes(list));
        let on = entries.filter(|(_, entry)| all || attributes(entry).any(|(id, _)| id == ENTRY_ON));
        on.filter_map(|(_, entry)| attributes(entry).find(|(id, _)| *id == ENTRY_NAME)).map(|(_, name)| name).collect()
    };
    let (hardware, active) = (names_on(FEATURES_HARDWARE), names_on(FEATURES_ACTIVE));
    let named = |names: &[&[u8]], wanted: &str| names.iter().any(|name| name.strip_suffix(&[0]) == Some(wanted.as_bytes()));
    let known = question.values.iter().filter(|a| named(&hardware, a.name));
    known.map(|a| (a.name, u32::from(named(&active, a.name)))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::netlink::{payload, request};

    fn answer() -> Vec<u8> {
        let list =
            [put(HEADER | NESTED, &put(DEVICE_NAME, b"eth0\0")), put(2, &4096_u32.to_ne_bytes()), put(6, &256_u32.to_ne_bytes())].concat();
        request(20, 16, 0, &list)
    }

    #[test]
    fn an_answer_is_read_and_any_cut_of_it_is_no_panic() {
        let answer = answer();
        assert_eq!(values(&QUESTIONS[0], &payload(&answer).expect("whole")), [("rx_max", 4096), ("rx", 256)]);
        for n in 0..answer.len() {
            let _ = payload(&answer[..n]).map(|p| values(&QUESTIONS[0], &p));
            let mut bent = answer.clone();
            bent[n] ^= 0xff;
            let _ = payload(&bent).map(|p| values(&QUESTIONS[0], &p));
        }
    }

    #[test]
    fn switches_are_shown_where_the_device_can_change_them() {
        let entry = |name: &str, on: bool| {
            let name = put(ENTRY_NAME, &[name.as_bytes(), &[0]].concat());
            put(SET_ENTRY | NESTED, &if on { [put(1, &7_u32.to_ne_bytes()), name, put(ENTRY_ON, &[])].concat() } else { name })
        };
        let hardware = put(SET_LIST | NESTED, &[entry("rx-lro", true), entry("rx-gro", true), entry("rx-ntuple-filter", false)].concat());
        let active = put(SET_LIST | NESTED, &[entry("rx-gro", false), entry("rx-ntuple-filter", false), entry("other", false)].concat());
        let answer =
            [put(FEATURES_HARDWARE | NESTED, &hardware), put(FEATURES_ACTIVE | NESTED, &[put(SET_NO_MASK, &[]), active].concat())].concat();
        let features = QUESTIONS.last().expect("there are questions");
        assert_eq!(values(features, &answer), [("rx-gro", 1), ("rx-lro", 0)], "the filter is fixed");
        // What is written names one switch, and has the form that is read.
        let wanted = wanted_switch("rx-lro", true);
        let set: Vec<_> = attributes(&wanted).collect();
        let as_answer = [put(FEATURES_HARDWARE | NESTED, set[0].1), put(FEATURES_ACTIVE | NESTED, set[0].1)].concat();
        assert_eq!((set[0].0, values(features, &as_answer)), (FEATURES_WANTED, vec![("rx-lro", 1)]));
        let off = wanted_switch("rx-lro", false);
        assert!(
            attributes(&off).all(|(_, set)| values(features, &put(FEATURES_HARDWARE | NESTED, set)).is_empty()),
            "off is said by not saying on"
        );
    }

    #[test]
    fn an_error_of_the_kernel_is_an_error() {
        const NLMSG_ERROR: u16 = 2;
        let mut message = request(NLMSG_ERROR, 0, 0, &[]);
        message[16..20].copy_from_slice(&(-95_i32).to_ne_bytes());
        assert_eq!(payload(&message).map_err(|e| e.raw_os_error()), Err(Some(95)));
        message[16..20].copy_from_slice(&0_i32.to_ne_bytes());
        assert_eq!(payload(&message).ok(), Some(vec![]));
    }

    /// Sets values of this host to what they are: the kernel takes the message and does not bother the driver.
    #[test]
    fn a_real_value_is_read_and_set_to_itself() {
        let root = crate::sysfs::Root::at("/");
        let mut snapshot = Snapshot::read_until(&root, ["/sys/class/net/*/device@"], None);
        read_into(&mut snapshot, None);
        let paths = snapshot.matching("/@ethtool/*/rings/rx").chain(snapshot.matching("/@ethtool/*/features/*"));
        for path in paths.map(|(path, _)| path) {
            let now = read(path).expect("it was read before");
            match write(path, &now) {
                Ok(()) => assert_eq!(read(path).ok(), Some(now)),
                // An ordinary user, or a driver that cannot.
                Err(error) => assert!([Some(1), Some(13), Some(95)].contains(&error.raw_os_error()), "{path}: {error}"),
            }
        }
    }

    #[test]
    fn paths_name_values() {
        assert!(parse_path("/@ethtool/eth0/rings/rx").is_ok_and(|(device, q, a)| (device, q.set, a.id) == ("eth0", 16, 6)));
        for bad in ["/@ethtool/eth0/rings", "/@ethtool/eth0/rings/other", "/@ethtool/eth0/other/rx", "/sys/eth0/rings/rx"] {
            assert!(parse_path(bad).is_err(), "{bad}");
        }
        assert!(write("/@ethtool/eth0/rings/rx", "many").is_err());
    }
}
