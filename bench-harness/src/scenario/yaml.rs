//! Reads a YAML file into keys and values, with the line of each. It knows no meaning of a key.

use std::collections::BTreeMap;

use saphyr_parser::{Event, Parser, ScalarStyle, Span, StrInput};

/// Deepest nesting of lists and maps.
const DEPTH_MAX: usize = 16;
/// Longest text that an alias may repeat, so that a small file cannot fill the memory.
const ALIAS_BYTES_MAX: usize = 256;

/// A value.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Node {
    /// Nothing behind the colon.
    Empty,
    Text(String),
    /// Text behind `|`, whose lines are those of the file.
    Block(String),
    List(Vec<Node>),
    Map(Vec<Entry>),
}

/// A key with its value.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Entry {
    pub(super) key: String,
    pub(super) line: usize,
    pub(super) node: Node,
}

impl Node {
    /// The text of a single value.
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Node::Text(text) | Node::Block(text) => Some(text.trim()),
            _ => None,
        }
    }
}

/// A mistake and its line.
#[derive(Debug, PartialEq)]
pub(super) struct Mistake {
    pub(super) line: usize,
    pub(super) why: String,
}

fn mistake(span: Span, why: &str) -> Mistake {
    Mistake { line: span.start.line(), why: why.to_owned() }
}

/// The keys at the top of a file.
pub(super) fn parse(text: &str) -> Result<Vec<Entry>, Mistake> {
    top_entries(text).map_err(|mistake| {
        // The parser names the line on which the value before a tab begins.
        let mut lines = text.lines().zip(1..).skip(mistake.line.saturating_sub(1));
        let tabbed = lines.find(|(line, _)| line.contains('\t')).filter(|_| mistake.why.contains("tab"));
        Mistake { line: tabbed.map_or(mistake.line, |(_, number)| number), ..mistake }
    })
}

fn top_entries(text: &str) -> Result<Vec<Entry>, Mistake> {
    let mut reader = Reader { events: Parser::new_from_str(text), anchors: BTreeMap::new() };
    let mut top = None;
    loop {
        match reader.next()? {
            (Event::StreamEnd, _) => return Ok(top.unwrap_or_default()),
            (Event::StreamStart | Event::DocumentStart(_) | Event::DocumentEnd, _) => {}
            (event, span) => match reader.node(event, span, 0)? {
                Node::Empty => {}
                _ if top.is_some() => return Err(mistake(span, "a second document begins here, but a file may have only one")),
                Node::Map(entries) => top = Some(entries),
                _ => return Err(mistake(span, "a key, a colon and a space are expected")),
            },
        }
    }
}

struct Reader<'a> {
    events: Parser<'a, StrInput<'a>>,
    anchors: BTreeMap<usize, Node>,
}

impl<'a> Reader<'a> {
    fn next(&mut self) -> Result<(Event<'a>, Span), Mistake> {
        let next = self.events.next().unwrap_or(Ok((Event::StreamEnd, Span::default())));
        next.map_err(|error| Mistake { line: error.marker().line(), why: format!("this is not YAML ({})", error.info()) })
    }

    fn node(&mut self, event: Event<'a>, span: Span, depth: usize) -> Result<Node, Mistake> {
        if depth > DEPTH_MAX {
            return Err(mistake(span, "lists and maps are nested too deeply"));
        }
        match event {
            Event::Scalar(text, style, anchor, _) => {
                let node = match style {
                    ScalarStyle::Plain if ["", "~", "null", "Null", "NULL"].contains(&&*text) => Node::Empty,
                    ScalarStyle::Literal => Node::Block(text.to_string()),
                    _ => Node::Text(text.to_string()),
                };
                if anchor > 0 && text.len() <= ALIAS_BYTES_MAX {
                    self.anchors.insert(anchor, node.clone());
                }
                Ok(node)
            }
            Event::Alias(anchor) => {
                self.anchors.get(&anchor).cloned().ok_or_else(|| mistake(span, "an alias may only stand for a short value"))
            }
            Event::SequenceStart(..) => {
                let mut items = Vec::new();
                loop {
                    match self.next()? {
                        (Event::SequenceEnd, _) => return Ok(Node::List(items)),
                        (event, span) => items.push(self.node(event, span, depth + 1)?),
                    }
                }
            }
            Event::MappingStart(..) => {
                let mut entries = Vec::new();
                loop {
                    let (key, line) = match self.next()? {
                        (Event::MappingEnd, _) => return Ok(Node::Map(entries)),
                        (Event::Scalar(key, ..), span) => (key.trim().to_owned(), span.start.line()),
                        (_, span) => return Err(mistake(span, "a key must be a word")),
                    };
                    let (event, span) = self.next()?;
                    entries.push(Entry { key, line, node: self.node(event, span, depth + 1)? });
                }
            }
            _ => Err(mistake(span, "a value is expected")),
        }
    }
}
