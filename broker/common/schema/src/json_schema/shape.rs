//! What is known about the values that a writer can produce at one place. Knowing less is always safe: it only allows more values.

use serde_json::Value;

use super::node::Node;

/// A set of JSON's types, as bits.
pub(super) type Types = u8;
const NULL: Types = 1;
const BOOLEAN: Types = 2;
const INTEGER: Types = 4;
pub(super) const FRACTION: Types = 8;
pub(super) const NUMBER: Types = INTEGER | FRACTION;
pub(super) const STRING: Types = 16;
pub(super) const ARRAY: Types = 32;
pub(super) const OBJECT: Types = 64;
const ANY: Types = 127;

pub(super) const TYPE_NAMES: [(&str, Types); 7] = [
    ("null", NULL),
    ("boolean", BOOLEAN),
    ("integer", INTEGER),
    ("number", NUMBER),
    ("string", STRING),
    ("array", ARRAY),
    ("object", OBJECT),
];

#[derive(Clone)]
pub(super) struct Shape<'a> {
    /// Each value fits all of these.
    pub(super) parts: Vec<Node<'a>>,
    /// No value fits any of these.
    pub(super) excluded: Vec<Node<'a>>,
    /// None, if there are no values.
    pub(super) types: Types,
    /// The addresses of the `anyOf` and `oneOf` lists of which a branch is among the parts.
    chosen: Vec<usize>,
}

impl<'a> Shape<'a> {
    pub(super) fn of(nodes: impl IntoIterator<Item = Node<'a>>) -> Shape<'a> {
        nodes.into_iter().fold(Shape { parts: Vec::new(), excluded: Vec::new(), types: ANY, chosen: Vec::new() }, Shape::and)
    }

    fn and(mut self, node: Node<'a>) -> Shape<'a> {
        for part in node.parts() {
            if self.parts.iter().any(|known| known.address() == part.address()) {
                continue;
            }
            self.types &= declared_types(part);
            if let Some(values) = listed_values(part) {
                self.types &= values.into_iter().fold(0, |types, value| types | type_of(value));
            }
            if let Some(not) = part.get("not") {
                self.excluded.push(not);
                if not.value == true || not.value.as_object().is_some_and(|keywords| keywords.is_empty()) {
                    self.types = 0;
                }
            }
            self.parts.push(part);
        }
        self
    }

    /// One shape for each branch of the first `anyOf` or `oneOf` that is still open.
    pub(super) fn branches(&self) -> Option<Vec<Shape<'a>>> {
        let mut lists =
            self.parts.iter().flat_map(|part| ["anyOf", "oneOf"].map(|keyword| Some((*part, keyword, part.get(keyword)?)))).flatten();
        let (part, keyword, list) = lists.find(|(_, _, list)| !self.chosen.contains(&list.address()))?;
        let branches = part.list(keyword);
        let shape = |branch: &Node<'a>| {
            let mut shape = self.clone().and(*branch);
            shape.chosen.push(list.address());
            if keyword == "oneOf" {
                shape.excluded.extend(branches.iter().filter(|other| other.address() != branch.address()));
            }
            shape
        };
        Some(branches.iter().map(shape).collect())
    }

    /// One shape for each of its types.
    pub(super) fn by_type(&self) -> Vec<Shape<'a>> {
        let types = [NULL, BOOLEAN, NUMBER, STRING, ARRAY, OBJECT].map(|one| one & self.types);
        types.into_iter().filter(|types| *types != 0).map(|types| Shape { types, ..self.clone() }).collect()
    }

    /// All its values, if a part lists them.
    pub(super) fn values(&self) -> Option<Vec<&'a Value>> {
        let mut shortest = self.parts.iter().filter_map(|part| listed_values(*part)).min_by_key(Vec::len)?;
        shortest.retain(|value| type_of(value) & self.types != 0);
        Some(shortest)
    }

    /// The values of a keyword in all parts.
    pub(super) fn all(&self, keyword: &str) -> Vec<Node<'a>> {
        self.parts.iter().filter_map(|part| part.get(keyword)).collect()
    }

    pub(super) fn required(&self) -> Vec<&'a str> {
        self.parts.iter().flat_map(|part| part.list("required")).filter_map(|name| name.value.as_str()).collect()
    }

    /// Equal for shapes that are made of the same nodes.
    pub(super) fn identity(&self) -> Vec<usize> {
        let parts = self.parts.iter().map(|part| part.address());
        parts.chain([usize::from(self.types)]).chain(self.chosen.iter().copied()).collect()
    }
}

/// The types that a node's own `type` allows.
pub(super) fn declared_types(node: Node<'_>) -> Types {
    let named = |name: &Value| TYPE_NAMES.iter().find(|(known, _)| name == known).map_or(0, |(_, types)| *types);
    match node.get("type").map(|node| node.value) {
        _ if node.value == false => 0,
        Some(Value::Array(names)) => names.iter().fold(0, |types, name| types | named(name)),
        Some(name) => named(name),
        None => ANY,
    }
}

pub(super) fn listed_values(node: Node<'_>) -> Option<Vec<&Value>> {
    node.get("const").map(|one| vec![one.value]).or_else(|| Some(node.get("enum")?.value.as_array()?.iter().collect()))
}

fn type_of(value: &Value) -> Types {
    match value {
        Value::Null => NULL,
        Value::Bool(_) => BOOLEAN,
        Value::Number(number) if number.as_f64().is_some_and(|number| number.fract() == 0.0) => INTEGER,
        Value::Number(_) => FRACTION,
        Value::String(_) => STRING,
        Value::Array(_) => ARRAY,
        Value::Object(_) => OBJECT,
    }
}
