//! Converts between S3's XML and the JSON that the AWS CLI and `mc` use for the same settings.
//!
//! Only names and types are checked here. The XML parsers check the values.

use hay_metadata::s3::{Setting, SettingKind};
use serde_json::{Map, Value};

use super::lifecycle::{ALL_CLASSES, VARIES_BY_CLASS};
use super::policy::has_repeated_name;
use super::write_setting;
use crate::xml::{Element, XmlWriter};

/// The AWS CLI prints this response header as a field. It affects only transitions, which are refused.
const MINIMUM_SIZE: &str = "TransitionDefaultMinimumObjectSize";

/// The name of each JSON list, and of the XML element that is repeated in its place.
const LISTS: [(&str, &str); 10] = [
    ("Rules", "Rule"),
    ("Tags", "Tag"),
    ("CORSRules", "CORSRule"),
    ("AllowedOrigins", "AllowedOrigin"),
    ("AllowedMethods", "AllowedMethod"),
    ("AllowedHeaders", "AllowedHeader"),
    ("ExposeHeaders", "ExposeHeader"),
    ("QueueConfigurations", "QueueConfiguration"),
    ("Events", "Event"),
    ("FilterRules", "FilterRule"),
];

/// The JSON type of an XML element.
#[derive(Clone, Copy)]
enum Shape {
    Text,
    Number,
    Boolean,
    /// Holds the names of the fields.
    Object(&'static [&'static str]),
}

fn shape_of(element: &str) -> Shape {
    match element {
        "LifecycleConfiguration" => Shape::Object(&["Rules", MINIMUM_SIZE]),
        "Rule" => Shape::Object(&[
            "ID",
            "Status",
            "Prefix",
            "Filter",
            "Expiration",
            "NoncurrentVersionExpiration",
            "AbortIncompleteMultipartUpload",
        ]),
        "Filter" => Shape::Object(&["Prefix", "Tag", "ObjectSizeGreaterThan", "ObjectSizeLessThan", "And"]),
        "And" => Shape::Object(&["Prefix", "Tags", "ObjectSizeGreaterThan", "ObjectSizeLessThan"]),
        "Tag" => Shape::Object(&["Key", "Value"]),
        "Expiration" => Shape::Object(&["Days", "Date", "ExpiredObjectDeleteMarker"]),
        "NoncurrentVersionExpiration" => Shape::Object(&["NoncurrentDays", "NewerNoncurrentVersions"]),
        "AbortIncompleteMultipartUpload" => Shape::Object(&["DaysAfterInitiation"]),
        "CORSConfiguration" => Shape::Object(&["CORSRules"]),
        "CORSRule" => Shape::Object(&[
            "ID",
            "AllowedOrigins",
            "AllowedMethods",
            "AllowedHeaders",
            "ExposeHeaders",
            "MaxAgeSeconds",
        ]),
        "Days" | "Years" | "NoncurrentDays" | "DaysAfterInitiation" | "MaxAgeSeconds" => Shape::Number,
        "NewerNoncurrentVersions" | "ObjectSizeGreaterThan" | "ObjectSizeLessThan" => Shape::Number,
        "ExpiredObjectDeleteMarker" => Shape::Boolean,
        _ => Shape::Text,
    }
}

/// Converts lifecycle or CORS rules from JSON to XML. Returns `None` for any other document.
pub fn to_xml(kind: SettingKind, document: &str) -> Result<Option<String>, String> {
    let name = match kind {
        SettingKind::Lifecycle => "LifecycleConfiguration",
        SettingKind::Cors => "CORSConfiguration",
        _ => return Ok(None),
    };
    let text = document.trim_start_matches('\u{feff}');
    if !text.trim_start().starts_with(['{', '[']) {
        return Ok(None);
    }
    let json: Value = serde_json::from_str(text).map_err(|error| format!("invalid JSON: {error}"))?;
    if has_repeated_name(&json, text) {
        return Err("a JSON object has the same name twice; remove one".to_owned());
    }
    let root = to_element(name, &json, name)?;
    Ok(Some(XmlWriter::document(name, |xml| write_content(xml, &root))))
}

/// `path` locates the value in error messages.
fn to_element(name: &str, json: &Value, path: &str) -> Result<Element, String> {
    let mut element = Element { name: name.to_owned(), ..Element::default() };
    match (shape_of(name), json) {
        // The AWS CLI also accepts a date without a time.
        (Shape::Text, Value::String(date)) if name == "Date" && !date.contains(':') => {
            element.text = format!("{date}T00:00:00Z");
        }
        (Shape::Text, Value::String(text)) => element.text.clone_from(text),
        (Shape::Number, Value::Number(_)) | (Shape::Boolean, Value::Bool(_)) => {
            element.text = json.to_string()
        }
        (Shape::Object(known), Value::Object(fields)) => {
            element.children = to_children(fields, known, path)?;
            // `mc` omits a filter that selects all objects.
            if name == "Rule" && !fields.contains_key("Filter") && !fields.contains_key("Prefix") {
                element.children.push(Element { name: "Filter".to_owned(), ..Element::default() });
            }
        }
        (Shape::Text, _) => return Err(format!("{path} must be a string")),
        (Shape::Number, _) => return Err(format!("{path} must be a number")),
        (Shape::Boolean, _) => return Err(format!("{path} must be true or false")),
        (Shape::Object(known), _) => {
            return Err(format!("{path} must be an object; use {}", known.join(", ")));
        }
    }
    Ok(element)
}

fn to_children(fields: &Map<String, Value>, known: &[&str], parent: &str) -> Result<Vec<Element>, String> {
    let mut children = Vec::new();
    for (name, value) in fields {
        let name = name.as_str();
        let path = format!("{parent}.{name:.64}");
        if matches!(name.trim_end_matches('s'), "Transition" | "NoncurrentVersionTransition") {
            return Err(format!("{path}: transitions are not supported; remove the field"));
        }
        if !known.contains(&name) {
            return Err(format!("{path}: unknown field; use {}", known.join(", ")));
        }
        if name == MINIMUM_SIZE {
            if !matches!(value.as_str(), Some(ALL_CLASSES | VARIES_BY_CLASS)) {
                return Err(format!("{path} must be {ALL_CLASSES} or {VARIES_BY_CLASS}"));
            }
        } else if let Some((_, item_name)) = LISTS.iter().find(|list| list.0 == name) {
            let items = value.as_array().ok_or_else(|| format!("{path} must be a list"))?;
            for (index, item) in items.iter().enumerate() {
                children.push(to_element(item_name, item, &format!("{path}[{index}]"))?);
            }
        } else {
            children.push(to_element(name, value, &path)?);
        }
    }
    Ok(children)
}

fn write_content(xml: &mut XmlWriter, element: &Element) {
    xml.text(&element.text);
    for child in &element.children {
        xml.element(&child.name, |xml| write_content(xml, child));
    }
}

/// Returns a setting's XML as JSON, for display. `None` if the setting is not set, or is a policy.
pub fn from_setting(setting: &Setting) -> Option<Value> {
    let document = write_setting(setting, "").ok()?;
    let root = Element::parse_any(document.as_bytes()).ok()?;
    (!root.children.is_empty()).then(|| from_element(&root))
}

fn from_element(element: &Element) -> Value {
    if element.children.is_empty() {
        return match shape_of(&element.name) {
            Shape::Text => Value::String(element.text.clone()),
            Shape::Number | Shape::Boolean => element.text.parse::<Value>().unwrap_or_default(),
            Shape::Object(_) => Value::Object(Map::new()),
        };
    }
    // These have a single Tag or Rule.
    let has_lists = !matches!(element.name.as_str(), "Filter" | "ObjectLockConfiguration");
    let mut fields = Map::new();
    for child in &element.children {
        if let Some((name, _)) = LISTS.iter().find(|list| has_lists && list.1 == child.name) {
            let items = || Value::Array(element.all(&child.name).map(from_element).collect());
            fields.entry(*name).or_insert_with(items);
        } else {
            fields.insert(child.name.clone(), from_element(child));
        }
    }
    Value::Object(fields)
}
