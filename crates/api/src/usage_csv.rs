//! Usage reports and exports as CSV. Each tenant has a row for each day, and then the row `total`.

use hay_common::ids::TenantId;

use crate::usage::{DailyUsage, ExportedUsage, PeriodUsage, UsageReport};

const USAGE_COLUMNS: &str = "day,stored_byte_hours,charged_byte_hours,bytes,files,shared_in_bytes,shared_out_bytes,\
                             charging,requests,sent_bytes,received_bytes,hot_bytes,warm_bytes,cold_bytes";

/// Returns `tenant:NAME` for a tenant, or the mount path for a shared namespace.
pub fn tree_label(name: Option<&str>, id: TenantId) -> String {
    match name {
        Some(name) if name.contains('/') => format!("/{name}"),
        Some(name) => format!("tenant:{name}"),
        None => format!("tenant:{id}"),
    }
}

impl UsageReport {
    pub fn to_csv(&self) -> String {
        format!("tenant,{USAGE_COLUMNS}\n{}", rows(&self.tenant.to_string(), &self.days, &self.total))
    }
}

impl ExportedUsage {
    /// The first line of an export.
    pub fn csv_header() -> String {
        format!("tenant,name,kind,deleted,{USAGE_COLUMNS}\n")
    }

    /// The name appears as its [label](tree_label), which a spreadsheet cannot take for a formula, a number or a date.
    pub fn csv_rows(&self) -> String {
        let Self { tenant, name, kind, deleted, days, total } = self;
        let label = tree_label(name.as_deref(), *tenant).replace('"', "\"\"");
        rows(&format!("{tenant},\"{label}\",{kind},{deleted}"), days, total)
    }
}

fn rows(first_cells: &str, days: &[DailyUsage], total: &PeriodUsage) -> String {
    let periods = days.iter().map(|day| (day.day.as_str(), &day.usage)).chain([("total", total)]);
    let lines: Vec<String> =
        periods.map(|(day, usage)| format!("{first_cells},{day},{}\n", cells(usage))).collect();
    lines.concat()
}

fn cells(usage: &PeriodUsage) -> String {
    let PeriodUsage { stored_byte_hours, charged_byte_hours, bytes, files, .. } = usage;
    let PeriodUsage { shared_in_bytes, shared_out_bytes, charging, .. } = usage;
    let PeriodUsage { requests, sent_bytes, received_bytes, .. } = usage;
    let tiers = match &usage.tier_bytes {
        Some(tiers) => format!("{},{},{}", tiers.hot, tiers.warm, tiers.cold),
        None => ",,".to_owned(),
    };
    format!(
        "{stored_byte_hours},{charged_byte_hours},{bytes},{files},{shared_in_bytes},{shared_out_bytes},\
         {charging},{requests},{sent_bytes},{received_bytes},{tiers}"
    )
}
