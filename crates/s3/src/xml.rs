//! Reads and writes XML documents.

use std::fmt::{Display, Write};
use std::str::FromStr;

use hay_common::error::Failure;
use hay_metadata::s3::S3Code;
use quick_xml::Reader;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::{BytesStart, Event};

use crate::limits::{XML_DEPTH_MAX, XML_ELEMENTS_MAX};

/// An element of a request document. Attributes and namespace prefixes are dropped.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Element {
    pub name: String,
    /// The text directly inside the element, with its white space.
    pub text: String,
    pub children: Vec<Element>,
}

/// Returns the error `MalformedXML`.
pub fn malformed(reason: impl Display) -> Failure {
    S3Code::MalformedXML.failure(format_args!("the XML document is invalid: {reason}"))
}

impl Element {
    /// Parses a document whose root element is named `root`. Document type declarations are refused, so no
    /// entity can be defined.
    pub fn parse(document: &[u8], root: &str) -> Result<Self, Failure> {
        let element = Self::parse_any(document)?;
        if element.name != root {
            return Err(malformed(format_args!("the root element must be {root}")));
        }
        Ok(element)
    }

    /// Like [`Element::parse`], with any root element.
    pub fn parse_any(document: &[u8]) -> Result<Self, Failure> {
        let text = std::str::from_utf8(document).map_err(|_| malformed("it is not UTF-8"))?;
        // No response could repeat it, not even as a character reference.
        if text.contains('\0') {
            return Err(malformed("it contains a NUL character"));
        }
        let mut reader = Reader::from_str(text.trim_start_matches('\u{feff}'));
        reader.config_mut().expand_empty_elements = true;
        // The current element is preceded by its ancestors. The outermost stands for the document.
        let (mut ancestors, mut current, mut count) = (Vec::new(), Self::default(), 0);
        loop {
            match reader.read_event().map_err(malformed)? {
                Event::Start(start) => {
                    count += 1;
                    if count > XML_ELEMENTS_MAX || ancestors.len() == XML_DEPTH_MAX {
                        return Err(malformed(format_args!(
                            "the limits are {XML_ELEMENTS_MAX} elements and a depth of {XML_DEPTH_MAX}"
                        )));
                    }
                    ancestors.push(std::mem::replace(&mut current, Self::start(&start)));
                }
                Event::End(_) => {
                    let parent = ancestors.pop().ok_or_else(|| malformed("an end tag has no start tag"))?;
                    let child = std::mem::replace(&mut current, parent);
                    current.children.push(child);
                }
                Event::Text(text) => current.text += &text.xml10_content(),
                Event::CData(text) => current.text += &text.xml10_content(),
                Event::GeneralRef(reference) => match reference.resolve_char_ref().map_err(malformed)? {
                    Some(character) => current.text.push(character),
                    None => {
                        let entity = resolve_xml_entity(&reference);
                        current.text += entity.ok_or_else(|| malformed("it refers to an unknown entity"))?;
                    }
                },
                Event::DocType(_) => return Err(malformed("a document type declaration is not allowed")),
                Event::Decl(_) | Event::Comment(_) | Event::PI(_) | Event::Empty(_) => {}
                Event::Eof => break,
            }
        }
        let is_complete =
            ancestors.is_empty() && current.children.len() == 1 && current.text.trim().is_empty();
        let root = current.children.pop().filter(|_| is_complete);
        root.ok_or_else(|| malformed("it must consist of one complete element"))
    }

    fn start(tag: &BytesStart<'_>) -> Self {
        Self { name: tag.local_name().as_ref().to_owned(), ..Self::default() }
    }

    /// The children with this name.
    pub fn all<'e>(&'e self, name: &'e str) -> impl Iterator<Item = &'e Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    /// The child with this name, which must not be repeated.
    pub fn child(&self, name: &str) -> Result<Option<&Self>, Failure> {
        let mut found = self.children.iter().filter(|child| child.name == name);
        match (found.next(), found.next()) {
            (child, None) => Ok(child),
            _ => Err(malformed(format_args!("{} has more than one {name}", self.name))),
        }
    }

    /// Like [`Element::child`], for a child that must exist.
    pub fn required(&self, name: &str) -> Result<&Self, Failure> {
        self.child(name)?.ok_or_else(|| malformed(format_args!("{} has no {name}", self.name)))
    }

    /// The text of a child.
    pub fn text_of(&self, name: &str) -> Result<Option<&str>, Failure> {
        Ok(self.child(name)?.map(|child| child.text.as_str()))
    }

    /// The value of a child, such as a number or a Boolean.
    pub fn value_of<T: FromStr>(&self, name: &str) -> Result<Option<T>, Failure> {
        let parse = |text: &str| {
            text.trim().parse().map_err(|_| malformed(format_args!("{name} has an invalid value")))
        };
        self.text_of(name)?.map(parse).transpose()
    }

    /// Refuses children with other names.
    pub fn only(&self, names: &[&str]) -> Result<&Self, Failure> {
        match self.children.iter().find(|child| !names.contains(&child.name.as_str())) {
            Some(child) => Err(malformed(format_args!("{} cannot contain {:.64}", self.name, child.name))),
            None => Ok(self),
        }
    }
}

/// Writes a response document. All text is escaped.
pub struct XmlWriter(String);

impl XmlWriter {
    /// Returns a document in S3's namespace. `content` writes the children of `root`.
    pub fn document(root: &str, content: impl FnOnce(&mut Self)) -> String {
        Self::with_attributes(root, r#" xmlns="http://s3.amazonaws.com/doc/2006-03-01/""#, content)
    }

    /// Like [`XmlWriter::document`], with the root's attributes as written. Errors have no namespace.
    pub fn with_attributes(root: &str, attributes: &'static str, content: impl FnOnce(&mut Self)) -> String {
        let mut writer = Self(String::with_capacity(512));
        writer.0 += "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n";
        writer.element_with(root, attributes, content);
        writer.0
    }

    /// Reserves space for about `bytes` more.
    pub fn reserve(&mut self, bytes: usize) {
        self.0.reserve(bytes);
    }

    /// Writes an element with children.
    pub fn element(&mut self, name: &str, content: impl FnOnce(&mut Self)) {
        self.element_with(name, "", content);
    }

    /// Like [`XmlWriter::element`], with attributes as written. They start with a space.
    pub fn element_with(&mut self, name: &str, attributes: &'static str, content: impl FnOnce(&mut Self)) {
        self.0.extend(["<", name, attributes, ">"]);
        content(self);
        self.0.extend(["</", name, ">"]);
    }

    /// Writes an element with text.
    pub fn field(&mut self, name: &str, value: impl Display) {
        self.element(name, |writer| writer.text(value));
    }

    /// Writes an element with text, if there is a value.
    pub fn optional(&mut self, name: &str, value: Option<impl Display>) {
        if let Some(value) = value {
            self.field(name, value);
        }
    }

    /// Writes text into the current element.
    pub fn text(&mut self, value: impl Display) {
        // Writing to a string cannot fail.
        let _ = write!(Escaped(&mut self.0), "{value}");
    }
}

struct Escaped<'s>(&'s mut String);

impl Write for Escaped<'_> {
    fn write_str(&mut self, mut text: &str) -> std::fmt::Result {
        let is_special = |byte: u8| byte < b' ' || matches!(byte, b'<' | b'>' | b'&' | b'"');
        while let Some(index) = text.bytes().position(is_special) {
            let (plain, rest) = text.split_at(index);
            let (special, rest) = rest.split_at(1);
            self.0.push_str(plain);
            match special {
                "<" => self.0.push_str("&lt;"),
                ">" => self.0.push_str("&gt;"),
                "&" => self.0.push_str("&amp;"),
                "\"" => self.0.push_str("&quot;"),
                // A parser would normalise a literal line break.
                _ => special.bytes().try_for_each(|byte| write!(self.0, "&#x{byte:X};"))?,
            }
            text = rest;
        }
        self.0.push_str(text);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_text_survives_writing_and_parsing(text in "[^\\x00]*") {
            let document = XmlWriter::document("A", |xml| xml.field("Key", &text));
            let root = Element::parse(document.as_bytes(), "A").unwrap();
            prop_assert_eq!(root.text_of("Key").unwrap(), Some(text.as_str()));
        }
    }

    #[test]
    fn byte_order_mark_prefixes_and_cdata_are_accepted() {
        let document =
            "\u{feff}<?xml version='1.0'?>\r\n<s:A xmlns:s='x'><B><![CDATA[<]]> b</B><C/></s:A>\r\n";
        let root = Element::parse(document.as_bytes(), "A").unwrap();
        assert_eq!((root.text_of("B").unwrap(), root.text_of("C").unwrap()), (Some("< b"), Some("")));
    }

    #[test]
    fn entities_and_oversized_or_incomplete_documents_are_refused() {
        let deep = "<A>".repeat(XML_DEPTH_MAX + 1) + &"</A>".repeat(XML_DEPTH_MAX + 1);
        let wide = format!("<A>{}</A>", "<B/>".repeat(XML_ELEMENTS_MAX));
        let entity = "<!DOCTYPE A [<!ENTITY e 'x'>]><A>&e;</A>";
        for document in
            ["", "<A>", "<A></B>", "<B/>", "<A/><A/>", "<A/>x", "<A>&e;</A>", entity, &deep, &wide]
        {
            let failure = Element::parse(document.as_bytes(), "A").unwrap_err();
            assert_eq!(S3Code::of(&failure).0, S3Code::MalformedXML, "{document:.40}");
        }
    }
}
