//! A bucket's notification configuration. Its queues are webhook targets.

use hay_common::error::Failure;
use hay_metadata::events::EventRule;
use hay_metadata::s3::S3Code;

use crate::limits::NOTIFICATION_RULES_MAX;
use crate::unsupported::unsupported;
use crate::xml::{Element, XmlWriter, malformed};

const QUEUE: &str = "QueueConfiguration";

pub(super) fn parse(body: &[u8]) -> Result<Vec<EventRule>, Failure> {
    let root = Element::parse(body, "NotificationConfiguration")?;
    for kind in ["TopicConfiguration", "CloudFunctionConfiguration", "EventBridgeConfiguration"] {
        if root.all(kind).next().is_some() {
            return unsupported(format_args!("{kind} (use {QUEUE})"));
        }
    }
    if root.only(&[QUEUE])?.children.len() > NOTIFICATION_RULES_MAX {
        return Err(malformed(format_args!(
            "a bucket has at most {NOTIFICATION_RULES_MAX} notification rules"
        )));
    }
    let mut rules = root.children.iter().map(parse_rule).collect::<Result<Vec<_>, _>>()?;
    let taken: Vec<_> = rules.iter().map(|rule| rule.name.clone()).collect();
    let free = (1..=rules.len()).map(|number| format!("s3-{number}")).filter(|name| !taken.contains(name));
    for (rule, name) in rules.iter_mut().filter(|rule| rule.name.is_empty()).zip(free) {
        rule.name = name;
    }
    Ok(rules)
}

fn parse_rule(element: &Element) -> Result<EventRule, Failure> {
    let arn = element.only(&["Id", "Queue", "Event", "Filter"])?.required("Queue")?.text.trim();
    let (["arn", "minio", "sqs", _, target, "webhook"] | ["arn", _, "sqs", _, _, target]) =
        *arn.split(':').collect::<Vec<_>>()
    else {
        return S3Code::InvalidArgument
            .fail(format_args!("queue {arn:?} is invalid; use arn:aws:sqs:::TARGET"));
    };
    let (mut prefix, mut suffix) = (None, None);
    if let Some(filter) = element.child("Filter")?
        && let Some(key) = filter.only(&["S3Key"])?.child("S3Key")?
    {
        for rule in &key.only(&["FilterRule"])?.children {
            let value = Some(rule.only(&["Name", "Value"])?.required("Value")?.text.clone());
            match rule.required("Name")?.text.trim().to_ascii_lowercase().as_str() {
                "prefix" if prefix.is_none() => prefix = value,
                "suffix" if suffix.is_none() => suffix = value,
                _ => return S3Code::InvalidArgument.fail("a filter can have only one prefix and one suffix"),
            }
        }
    }
    Ok(EventRule {
        name: element.text_of("Id")?.unwrap_or_default().to_owned(),
        target: target.to_owned(),
        arn: Some(arn.to_owned()),
        events: element.all("Event").map(|event| event.text.trim().to_owned()).collect(),
        prefix: prefix.unwrap_or_default(),
        suffix: suffix.unwrap_or_default(),
    })
}

pub(super) fn write(rules: &[EventRule]) -> String {
    XmlWriter::document("NotificationConfiguration", |xml| {
        for rule in rules {
            xml.element(QUEUE, |xml| {
                xml.field("Id", &rule.name);
                xml.optional("Queue", rule.arn.as_ref());
                rule.events.iter().for_each(|event| xml.field("Event", event));
                if !rule.prefix.is_empty() || !rule.suffix.is_empty() {
                    xml.element("Filter", |xml| xml.element("S3Key", |xml| write_filter(xml, rule)));
                }
            });
        }
    })
}

fn write_filter(xml: &mut XmlWriter, rule: &EventRule) {
    for (name, value) in [("prefix", &rule.prefix), ("suffix", &rule.suffix)] {
        if !value.is_empty() {
            xml.element("FilterRule", |xml| {
                xml.field("Name", name);
                xml.field("Value", value);
            });
        }
    }
}
