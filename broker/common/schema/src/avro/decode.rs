//! From Avro's binary encoding to JSON. No length in a record is trusted with an allocation.

use std::fmt::Write;

use super::decimal::Decimal;
use super::{Avro, Body, Named, Primitive, Properties, Type, union};
use crate::escape::escaped;
use crate::frame::read_zigzag;
use crate::job::Style;
use crate::json::{DEPTH_MAX, Json, write_string};
use crate::misfit::Misfit;

pub(super) fn decode(avro: &Avro, bytes: &[u8], style: Style) -> Result<String, String> {
    let mut decoder = Decoder { avro, style, rest: bytes, out: String::new(), out_bytes_max: text_bytes_max(bytes.len()) };
    match &avro.root {
        Type::Primitive(_, properties) if avro.is_raw() => decoder.bytes(bytes.len(), properties),
        root => decoder.value(root, 0),
    }
    .map_err(Misfit::sentence)?;
    if !decoder.rest.is_empty() {
        return Err(format!("{} bytes are left after the record", decoder.rest.len()));
    }
    Ok(decoder.out)
}

/// An array of nulls takes no bytes per item, so ten bytes could ask for any amount of text.
fn text_bytes_max(record_bytes: usize) -> usize {
    (record_bytes * 256).clamp(1 << 20, 64 << 20)
}

struct Decoder<'a> {
    avro: &'a Avro,
    style: Style,
    rest: &'a [u8],
    out: String,
    out_bytes_max: usize,
}

impl<'a> Decoder<'a> {
    fn value(&mut self, of: &Type, depth: usize) -> Result<(), Misfit> {
        if depth >= DEPTH_MAX {
            return Err(format!("the record has more than {DEPTH_MAX} levels").into());
        }
        if self.out.len() > self.out_bytes_max {
            return Err(format!("the record takes more than {} MiB as JSON", self.out_bytes_max >> 20).into());
        }
        match of {
            Type::Primitive(primitive, properties) => self.primitive(*primitive, properties),
            Type::Array(items, _) => self.blocks(items, false, depth),
            Type::Map(values, _) => self.blocks(values, true, depth),
            Type::Named(index) => self.named(&self.avro.named[*index], depth),
            Type::Union(branches) => self.union(branches, depth),
        }
    }

    fn union(&mut self, branches: &[Type], depth: usize) -> Result<(), Misfit> {
        let index = self.choice(branches.len(), "union branch")?;
        let branch = &branches[index];
        if matches!(branch, Type::Primitive(Primitive::Null, _)) {
            return self.value(branch, depth);
        }
        let start = self.out.len();
        self.value(branch, depth + usize::from(self.style == Style::Standard))?;
        if self.style == Style::Standard || !union::is_clear(self.avro, branches, index, &self.out[start..]) {
            self.out.insert_str(start, &format!("{{{}:", Json::from(self.avro.name_of(branch))));
            self.out.push('}');
        }
        Ok(())
    }

    fn primitive(&mut self, primitive: Primitive, properties: &Properties) -> Result<(), Misfit> {
        match primitive {
            Primitive::Null => self.out.push_str("null"),
            Primitive::Boolean => match self.array()? {
                [0] => self.out.push_str("false"),
                [1] => self.out.push_str("true"),
                [other] => return Err(format!("{other} is no boolean").into()),
            },
            Primitive::Int | Primitive::Long => {
                let number = self.long()?;
                if primitive == Primitive::Int && i32::try_from(number).is_err() {
                    return Err(format!("{number} is no int").into());
                }
                let _ = write!(self.out, "{number}");
            }
            Primitive::Float => {
                let number = f32::from_le_bytes(self.array()?);
                self.float(number);
            }
            Primitive::Double => {
                let number = f64::from_le_bytes(self.array()?);
                self.float(number);
            }
            Primitive::Bytes => {
                let length = self.length()?;
                self.bytes(length, properties)?;
            }
            Primitive::String => {
                let length = self.length()?;
                let bytes = self.take(length)?;
                match std::str::from_utf8(bytes) {
                    Ok(text) => self.string(text),
                    Err(_) => self.out += &Json::raw(bytes).to_string(),
                }
            }
        }
        Ok(())
    }

    fn named(&mut self, named: &Named, depth: usize) -> Result<(), Misfit> {
        match &named.body {
            Body::Record { fields, .. } => {
                self.out.push('{');
                for (index, field) in fields.iter().enumerate() {
                    self.out.push_str(if index == 0 { "" } else { "," });
                    self.string(&field.name);
                    self.out.push(':');
                    self.value(&field.of, depth + 1).map_err(|misfit| misfit.inside(&field.name))?;
                }
                self.out.push('}');
            }
            Body::Enum { symbols, .. } => {
                let symbol = self.choice(symbols.len(), "enum symbol")?;
                self.string(&symbols[symbol]);
            }
            Body::Fixed { size } => self.bytes(*size, &named.properties)?,
        }
        Ok(())
    }

    fn blocks(&mut self, items: &Type, has_keys: bool, depth: usize) -> Result<(), Misfit> {
        self.out.push(if has_keys { '{' } else { '[' });
        let mut index = 0u64;
        loop {
            let count = self.long()?;
            if count == 0 {
                break;
            }
            // A negative count is followed by the size of the block in bytes.
            if count < 0 {
                self.long()?;
            }
            for _ in 0..count.unsigned_abs() {
                self.out.push_str(if index == 0 { "" } else { "," });
                if has_keys {
                    self.key()?;
                    self.out.push(':');
                }
                self.value(items, depth + 1).map_err(|misfit| misfit.inside(index))?;
                index += 1;
            }
        }
        self.out.push(if has_keys { '}' } else { ']' });
        Ok(())
    }

    fn bytes(&mut self, length: usize, properties: &Properties) -> Result<(), Misfit> {
        let bytes = self.take(length)?;
        match Decimal::of(properties).filter(|_| self.style == Style::Readable).and_then(|decimal| decimal.text(bytes)) {
            Some(number) => self.out.push_str(&number),
            // Avro's JSON encoding has one character for each byte.
            None => self.string(&bytes.iter().copied().map(char::from).collect::<String>()),
        }
        Ok(())
    }

    fn key(&mut self) -> Result<(), Misfit> {
        let length = self.length()?;
        let text = escaped(self.take(length)?);
        self.string(&text);
        Ok(())
    }

    fn float(&mut self, number: impl Into<f64> + std::fmt::Debug + Copy) {
        let wide: f64 = number.into();
        if wide.is_nan() {
            self.string("NaN");
        } else if wide.is_infinite() {
            self.string(if wide < 0.0 { "-Infinity" } else { "Infinity" });
        } else {
            let _ = write!(self.out, "{number:?}");
        }
    }

    fn string(&mut self, text: &str) {
        // Writing to a `String` cannot fail.
        let _ = write_string(&mut self.out, text);
    }

    fn choice(&mut self, count: usize, what: &str) -> Result<usize, Misfit> {
        let index = self.long()?;
        usize::try_from(index).ok().filter(|index| *index < count).ok_or_else(|| format!("there is no {what} {index}").into())
    }

    fn length(&mut self) -> Result<usize, Misfit> {
        usize::try_from(self.long()?).map_err(|_| "a length is negative".into())
    }

    fn long(&mut self) -> Result<i64, Misfit> {
        read_zigzag(&mut self.rest).ok_or_else(|| if self.rest.is_empty() { ENDS_EARLY } else { "a number is too long" }.into())
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], Misfit> {
        self.rest.split_off(..length).ok_or_else(|| ENDS_EARLY.into())
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Misfit> {
        self.take(N)?.try_into().map_err(|_| ENDS_EARLY.into())
    }
}

const ENDS_EARLY: &str = "the record ends too early";
