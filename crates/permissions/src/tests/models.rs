//! Tests of model validation.

use crate::model::{Definition, Model, ModelError, Rewrite, SubjectType, haystore};
use crate::tuple::{Kind, Relation, Subject};

use super::{id, object, set, tuple};

const A: Relation = Relation(1);
const B: Relation = Relation(2);

fn group(relation: Relation, accepts: &[SubjectType], rewrite: Rewrite) -> Definition {
    Definition { kind: Kind::Group, relation, accepts: accepts.to_vec(), rewrite }
}

fn without(left: Rewrite, right: Rewrite) -> Rewrite {
    Rewrite::Exclusion(Box::new(left), Box::new(right))
}

#[test]
fn model_rejects_undefined_and_duplicate_relations() {
    let direct = group(A, &[], Rewrite::Direct);
    assert_eq!(
        Model::new(vec![direct.clone(), direct.clone()]).unwrap_err(),
        ModelError::Duplicate(Kind::Group, A)
    );
    for rewrite in [Rewrite::Computed(B), Rewrite::Through { tupleset: B, relation: A }] {
        let refused = Model::new(vec![group(A, &[], Rewrite::Union(vec![Rewrite::Direct, rewrite]))]);
        assert_eq!(refused.unwrap_err(), ModelError::Undefined(Kind::Group, B));
    }
}

#[test]
fn model_rejects_cyclic_exclusion() {
    let refused = ModelError::ExcludesItself(Kind::Group, A);
    let itself = group(A, &[], without(Rewrite::Direct, Rewrite::Computed(A)));
    assert_eq!(Model::new(vec![itself]).unwrap_err(), refused);
    // The cycle passes through another relation whose tuples may name the first.
    let excluding = group(A, &[], without(Rewrite::Direct, Rewrite::Computed(B)));
    let by_set = group(B, &[SubjectType::Sets(Kind::Group, A)], Rewrite::Direct);
    assert_eq!(Model::new(vec![excluding.clone(), by_set]).unwrap_err(), refused);
    let by_object =
        group(B, &[SubjectType::Objects(Kind::Group)], Rewrite::Through { tupleset: B, relation: A });
    assert_eq!(Model::new(vec![excluding.clone(), by_object]).unwrap_err(), refused);
    // A cycle on the left side of an exclusion is allowed.
    let inherited = without(Rewrite::Through { tupleset: B, relation: A }, Rewrite::Computed(B));
    let parent = group(B, &[SubjectType::Objects(Kind::Group)], Rewrite::Direct);
    assert!(Model::new(vec![group(A, &[], inherited), parent]).is_ok());
}

#[test]
fn haystore_model_accepts_expected_tuples() {
    let model = haystore().unwrap();
    let (file, group, tenant) = (object(Kind::Entry, 1), object(Kind::Group, 1), object(Kind::Tenant, 1));
    let members = |userset| Subject::Set(set(userset, Relation::MEMBER));
    let accepts = |userset, relation, subject| model.accepts(&tuple(userset, relation, subject).0);
    assert!(accepts(file, Relation::VIEWER, Subject::Everybody));
    assert!(!accepts(file, Relation::EDITOR, Subject::Everybody));
    assert!(!accepts(group, Relation::MEMBER, Subject::Everybody));
    for relation in [Relation::OWNER, Relation::EDITOR, Relation::VIEWER] {
        assert!(accepts(file, relation, Subject::Principal(id(1))));
        assert!(accepts(file, relation, members(group)) && accepts(file, relation, members(tenant)));
        assert!(!accepts(file, relation, Subject::Object(group)));
        assert!(!accepts(file, relation, Subject::Set(set(file, Relation::VIEWER))));
        assert!(!accepts(tenant, relation, Subject::Principal(id(1))));
    }
    assert!(accepts(group, Relation::MEMBER, members(group)));
    assert!(!accepts(tenant, Relation::MEMBER, members(group)));
}

#[test]
fn relations_and_kinds_round_trip() {
    for relation in [Relation::PARENT, Relation::MEMBER, Relation::OWNER, Relation::EDITOR, Relation::VIEWER]
    {
        assert_eq!(Relation::named(&relation.to_string()), Some(relation));
    }
    assert_eq!(Relation::named("admin"), None);
    for kind in Kind::ALL {
        assert_eq!(Kind::from_number(kind as u8), Some(kind));
    }
    assert_eq!((Kind::from_number(0), Kind::from_number(5)), (None, None));
}
