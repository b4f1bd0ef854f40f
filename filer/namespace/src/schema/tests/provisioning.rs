//! The encodings of provisioners.

use super::*;
use crate::schema::provisioning::{Provisioning, provisioned_name, provisioned_tenant, provisioning};

#[test]
fn rows() {
    let other = sample_id(TenantId::from_random);
    assert_eq!(hex(&provisioning(tenant())), format!("dc{T}"));
    assert_eq!(hex(&provisioned_name(tenant(), "a")), format!("dd{T}61"));
    assert_eq!(hex(&provisioned_tenant(tenant(), other)), format!("de{T}{M}"));
    check(Provisioning::Provisioner, "0100");
    check(Provisioning::ProvisionedBy(tenant()), &format!("010110{T}"));
    let token = TokenRow::new(sample_id(PrincipalId::from_random), tenant(), Access::Read);
    check(TokenRow { provisioner: true, ..token }, &format!("0610{M}10{T}{}01", "00".repeat(9)));
}

#[test]
fn changes() {
    let encoded = |change: Change| hex(&postcard::to_vec(&change).unwrap());
    let root = sample_id(EntryId::from_random);
    let create = Change::CreateProvisioner { name: "a".into(), tenant: tenant(), root };
    assert_eq!(encoded(create), format!("1b016110{T}10{M}"));
    let assign = Change::SetProvisioner { tenant: tenant(), provisioner: Some(tenant()) };
    assert_eq!(encoded(assign), format!("1c10{T}0110{T}"));
}
