//! Tests of model validation.

use crate::model::{Definition, Model, ModelError, Rewrite, Taken, haystore};
use crate::tuple::{Kind, Relation, Subject};

use super::{id, object, set, tuple};

const A: Relation = Relation(1);
const B: Relation = Relation(2);

fn group(relation: Relation, takes: &[Taken], rewrite: Rewrite) -> Definition {
    Definition { kind: Kind::Group, relation, takes: takes.to_vec(), rewrite }
}

fn without(left: Rewrite, right: Rewrite) -> Rewrite {
    Rewrite::Exclusion(Box::new(left), Box::new(right))
}

#[test]
fn a_model_names_only_what_is_defined_and_once() {
    let direct = group(A, &[], Rewrite::Direct);
    assert_eq!(
        Model::new(vec![direct.clone(), direct.clone()]).unwrap_err(),
        ModelError::Twice(Kind::Group, A)
    );
    for rewrite in [Rewrite::Computed(B), Rewrite::Through { by: B, relation: A }] {
        let refused = Model::new(vec![group(A, &[], Rewrite::Union(vec![Rewrite::Direct, rewrite]))]);
        assert_eq!(refused.unwrap_err(), ModelError::Undefined(Kind::Group, B));
    }
}

#[test]
fn nobody_can_be_in_a_set_exactly_if_he_is_not() {
    let refused = ModelError::ExcludesItself(Kind::Group, A);
    let itself = group(A, &[], without(Rewrite::Direct, Rewrite::Computed(A)));
    assert_eq!(Model::new(vec![itself]).unwrap_err(), refused);
    // The cycle passes through another relation whose tuples may name the first.
    let excluding = group(A, &[], without(Rewrite::Direct, Rewrite::Computed(B)));
    let by_set = group(B, &[Taken::Sets(Kind::Group, A)], Rewrite::Direct);
    assert_eq!(Model::new(vec![excluding.clone(), by_set]).unwrap_err(), refused);
    let by_object = group(B, &[Taken::Objects(Kind::Group)], Rewrite::Through { by: B, relation: A });
    assert_eq!(Model::new(vec![excluding.clone(), by_object]).unwrap_err(), refused);
    // A cycle on the left side of an exclusion is allowed.
    let inherited = without(Rewrite::Through { by: B, relation: A }, Rewrite::Computed(B));
    let parent = group(B, &[Taken::Objects(Kind::Group)], Rewrite::Direct);
    assert!(Model::new(vec![group(A, &[], inherited), parent]).is_ok());
}

#[test]
fn the_model_of_haystore_is_one_and_takes_what_it_should() {
    let model = haystore().unwrap();
    let (file, group, tenant) = (object(Kind::Entry, 1), object(Kind::Group, 1), object(Kind::Tenant, 1));
    let members = |of| Subject::Set(set(of, Relation::MEMBER));
    let takes = |of, relation, subject| model.takes(&tuple(of, relation, subject).0);
    assert!(takes(file, Relation::VIEWER, Subject::Everybody));
    assert!(!takes(file, Relation::EDITOR, Subject::Everybody));
    assert!(!takes(group, Relation::MEMBER, Subject::Everybody));
    for relation in [Relation::OWNER, Relation::EDITOR, Relation::VIEWER] {
        assert!(takes(file, relation, Subject::Principal(id(1))));
        assert!(takes(file, relation, members(group)) && takes(file, relation, members(tenant)));
        assert!(!takes(file, relation, Subject::Object(group)));
        assert!(!takes(file, relation, Subject::Set(set(file, Relation::VIEWER))));
        assert!(!takes(tenant, relation, Subject::Principal(id(1))));
    }
    assert!(takes(group, Relation::MEMBER, members(group)));
    assert!(!takes(tenant, Relation::MEMBER, members(group)));
}

#[test]
fn relations_and_kinds_read_back_from_what_is_stored_and_said() {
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
