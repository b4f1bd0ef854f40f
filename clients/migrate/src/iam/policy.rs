//! Rewrites MinIO's policies so that our evaluator reaches MinIO's decisions.

use hay_metadata::s3::Effect;
use hay_s3::documents::policy::session::parse_for_key;
use serde_json::{Map, Value, json};

use super::actions::{Actions, Holder, Scope, Selection, with_implied};
use super::conditions::{self, Conditions, values};
use super::patterns::{Patterns, difference, for_buckets, for_objects, intersection};

const ARN_PREFIX: &str = "arn:aws:s3:::";
const ELEMENTS: [&str; 8] =
    ["Sid", "Effect", "Principal", "Action", "NotAction", "Resource", "NotResource", "Condition"];
/// More would not fit into a key's policy.
const RESOURCES_MAX: usize = 1_200;

/// A statement in our terms. Its actions have one [`Scope`].
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Statement {
    pub effect: Effect,
    pub actions: Actions,
    pub resources: Resources,
    pub conditions: Conditions,
}

#[derive(Clone, PartialEq, Eq)]
pub(super) enum Resources {
    Only(Patterns),
    Except(Patterns),
}

impl Resources {
    fn patterns(&self) -> &Patterns {
        let (Self::Only(patterns) | Self::Except(patterns)) = self;
        patterns
    }

    /// Replaces each pattern with any number of others.
    fn rewrite<I: IntoIterator<Item = String>>(&self, replace: impl Fn(&str) -> I) -> Self {
        let patterns: Patterns = self.patterns().iter().flat_map(|pattern| replace(pattern)).collect();
        match self {
            Self::Only(_) => Self::Only(patterns),
            Self::Except(_) if patterns.is_empty() => Self::Only(["*".to_owned()].into()),
            Self::Except(_) => Self::Except(patterns),
        }
    }

    fn intersect(&self, other: &Self) -> Result<Self, String> {
        Ok(match (self, other) {
            (Self::Only(all), rest) | (rest, Self::Only(all)) if all.contains("*") => rest.clone(),
            (Self::Only(left), Self::Only(right)) => Self::Only(intersection(left, right)?),
            (Self::Except(left), Self::Except(right)) => Self::Except(left | right),
            (Self::Only(only), Self::Except(except)) | (Self::Except(except), Self::Only(only)) => {
                Self::Only(difference(only, except)?)
            }
        })
    }
}

impl Statement {
    /// The statement that applies where both do, if there is such a request.
    fn intersect(&self, other: &Self) -> Result<Option<Self>, String> {
        let actions = &self.actions & &other.actions;
        if actions.is_empty() {
            return Ok(None);
        }
        let resources = self.resources.intersect(&other.resources)?;
        let conditions = conditions::both(&self.conditions, &other.conditions)?;
        Ok(conditions.map(|conditions| Self { effect: self.effect, actions, resources, conditions }))
    }

    fn to_json(&self) -> Value {
        let resource_element = match self.resources {
            Resources::Only(_) => "Resource",
            Resources::Except(_) => "NotResource",
        };
        let arns = self.resources.patterns().iter().map(|pattern| format!("{ARN_PREFIX}{pattern}"));
        let mut elements = vec![
            ("Effect", json!(if self.effect == Effect::Allow { "Allow" } else { "Deny" })),
            ("Action", with_implied(&self.actions).iter().map(|name| format!("s3:{name}")).collect()),
            (resource_element, arns.collect()),
        ];
        if !self.conditions.is_empty() {
            elements.push(("Condition", json!(self.conditions)));
        }
        Value::from_iter(elements)
    }
}

#[derive(Default)]
pub(super) struct Policy {
    pub statements: Vec<Statement>,
    /// The actions that MinIO may allow in more cases.
    pub narrowed: Actions,
    /// Whether MinIO also allows administration.
    pub administers: bool,
}

impl Policy {
    /// Adds the statements of one of MinIO's policies.
    pub fn add(&mut self, policy: &Value, user: &str, holder: Holder) -> Result<(), String> {
        match policy.get("Statement") {
            Some(Value::Array(all)) => {
                all.iter().try_for_each(|json| self.add_statement(json, Some(user), holder))
            }
            Some(Value::Null) => Ok(()),
            _ => Err("it has no list of statements".to_owned()),
        }
    }

    fn add_statement(&mut self, json: &Value, user: Option<&str>, holder: Holder) -> Result<(), String> {
        let elements = json.as_object().ok_or("a statement is not an object")?;
        if let Some(unknown) = elements.keys().find(|name| !ELEMENTS.contains(&name.as_str())) {
            return Err(format!("the element {unknown:?} is not supported"));
        }
        let effect = match elements.get("Effect").and_then(Value::as_str) {
            Some("Allow") => Effect::Allow,
            Some("Deny") => Effect::Deny,
            _ => return Err("an Effect is neither Allow nor Deny".to_owned()),
        };
        let (patterns, is_negated) = element_or_negation(elements, "Action", None)?;
        let names_administration = patterns.iter().any(|name| name == "*" || name.starts_with("admin:"));
        self.administers |= effect == Effect::Allow && names_administration != is_negated;
        let selection = Selection { patterns, is_negated };
        let on_buckets = selection.translate(Scope::Bucket, effect, holder, &mut self.narrowed);
        let on_objects = selection.translate(Scope::Object, effect, holder, &mut self.narrowed);
        if on_buckets.is_empty() && on_objects.is_empty() {
            return Ok(());
        }
        let resources = resources(elements, user)?;
        let conditions = elements.get("Condition").map(|json| conditions::parse(json, user)).transpose()?;
        let statement = |actions, resources| Statement {
            effect,
            actions,
            resources,
            conditions: conditions.clone().unwrap_or_default(),
        };
        let buckets = resources.rewrite(for_buckets);
        // MinIO lets the readers of a bucket's policy read the ACLs of all its objects.
        if selection.has("GetBucketPolicy") {
            let objects = buckets.rewrite(|bucket| {
                [if bucket.ends_with('*') { bucket.to_owned() } else { format!("{bucket}/*") }]
            });
            self.push(statement(["GetObjectAcl", "GetObjectVersionAcl"].into(), objects))?;
        }
        self.push(statement(on_buckets, buckets))?;
        self.push(statement(on_objects, resources.rewrite(for_objects)))
    }

    /// Merges statements that differ only in their resources, to keep the text short.
    fn push(&mut self, new: Statement) -> Result<(), String> {
        if new.actions.is_empty() || new.resources.patterns().is_empty() || self.statements.contains(&new) {
            return Ok(());
        }
        if self.statements.iter().map(|old| old.resources.patterns().len()).sum::<usize>() > RESOURCES_MAX {
            return Err(format!("it names more than {RESOURCES_MAX} resources"));
        }
        for old in &mut self.statements {
            if let (Resources::Only(patterns), Resources::Only(added)) = (&mut old.resources, &new.resources)
                && old.effect == new.effect
                && old.actions == new.actions
                && old.conditions == new.conditions
            {
                patterns.extend(added.iter().cloned());
                return Ok(());
            }
        }
        self.statements.push(new);
        Ok(())
    }

    pub fn with_effect(&self, effect: Effect) -> impl Iterator<Item = &Statement> {
        self.statements.iter().filter(move |statement| statement.effect == effect)
    }

    /// The policy that allows exactly what both do.
    pub fn intersect(&self, other: &Self) -> Result<Self, String> {
        let mut both = Self {
            statements: Vec::new(),
            narrowed: &self.narrowed | &other.narrowed,
            administers: self.administers && other.administers,
        };
        for left in self.with_effect(Effect::Allow) {
            for right in other.with_effect(Effect::Allow) {
                if let Some(common) = left.intersect(right)? {
                    both.push(common)?;
                }
            }
        }
        for denial in self.with_effect(Effect::Deny).chain(other.with_effect(Effect::Deny)) {
            both.push(denial.clone())?;
        }
        Ok(both)
    }

    /// The text of a key's policy, with one statement in each line.
    pub fn to_text(&self) -> Result<String, String> {
        let lines: Vec<_> = self.statements.iter().map(|statement| statement.to_json().to_string()).collect();
        let text = format!("{{\"Version\":\"2012-10-17\",\"Statement\":[\n{}\n]}}\n", lines.join(",\n"));
        parse_for_key(&text).map_err(|failure| failure.message)?;
        Ok(text)
    }
}

/// Translates a statement of a bucket policy. The results have no `Principal`.
///
/// # Errors
/// Names the part that has no equivalent here.
pub fn translate_statement(json: &Value) -> Result<Vec<Value>, String> {
    let mut policy = Policy::default();
    policy.add_statement(json, None, Holder::User)?;
    Ok(policy.statements.iter().map(Statement::to_json).collect())
}

/// Returns the values of `name` or of its negation, and whether it was the negation.
fn element_or_negation(
    elements: &Map<String, Value>,
    name: &str,
    user: Option<&str>,
) -> Result<(Patterns, bool), String> {
    let get = |name: &str| elements.get(name).filter(|json| !json.is_null() && **json != json!([]));
    match (get(name), get(&format!("Not{name}"))) {
        (Some(json), None) => Ok((values(json, user)?, false)),
        (None, Some(json)) => Ok((values(json, user)?, true)),
        _ => Err(format!("a statement needs either {name} or Not{name}")),
    }
}

fn resources(elements: &Map<String, Value>, user: Option<&str>) -> Result<Resources, String> {
    let (arns, is_negated) = element_or_negation(elements, "Resource", user)?;
    let pattern = |arn: String| match arn.strip_prefix(ARN_PREFIX) {
        Some(pattern) => Ok(pattern.to_owned()),
        None if !arn.is_empty() && arn.trim_matches('*').is_empty() => Ok("*".to_owned()),
        None => Err(format!("the resource {arn:?} is not supported")),
    };
    let patterns = arns.into_iter().map(pattern).collect::<Result<_, _>>()?;
    Ok(if is_negated { Resources::Except(patterns) } else { Resources::Only(patterns) })
}
