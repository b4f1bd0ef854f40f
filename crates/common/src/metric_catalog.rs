//! Help texts and deprecated names of the Prometheus metrics.
//!
//! Code records each metric once, under its current name. The help texts and the deprecated names are added
//! when the metrics are scraped.

/// One line per metric: its name, a space and its help text.
const HELP: &str = include_str!("metric_catalog.txt");

/// Current names, each with the released name that is exported beside it.
pub const DEPRECATED_NAMES: &[(&str, &str)] = &[
    ("hay_filer_changes_expired_total", "hay_filer_changes_forgotten_total"),
    ("hay_filer_chunks_deduplicated_total", "hay_filer_chunks_folded_total"),
    ("hay_filer_gc_blocked", "hay_filer_garbage_hindered"),
    ("hay_filer_gc_marked_copies_total", "hay_filer_copies_condemned_total"),
    ("hay_filer_gc_pending_bytes", "hay_filer_condemned_bytes"),
    ("hay_filer_gc_pending_copies", "hay_filer_copies_condemned"),
    ("hay_filer_log_time_jumps_limited_total", "hay_filer_log_time_jumps_cut_total"),
    ("hay_filer_merger_scanned", "hay_filer_merger_looked"),
    ("hay_filer_reconciler_orphans_total", "hay_filer_reconciler_strays_total"),
    ("hay_filer_rename_entries_moved_total", "hay_filer_entries_carried_total"),
    ("hay_gateway_spilled_bytes", "hay_gateway_set_aside_bytes"),
    ("hay_gateway_spills_total", "hay_gateway_set_aside_total"),
    ("hay_http_requests_in_flight", "hay_http_requests_in_work"),
    ("hay_master_volumes_divergent", "hay_master_volumes_differing"),
    ("hay_master_volumes_under_replicated", "hay_master_volumes_lacking"),
    ("hay_rpc_auth_failures_total", "hay_rpc_strangers_total"),
    ("hay_volume_scrub_overdue_volumes", "hay_volume_unread_volumes"),
];

/// Returns the name and help text of every metric.
pub fn help_texts() -> impl Iterator<Item = (&'static str, &'static str)> {
    HELP.lines().filter_map(|line| line.split_once(' '))
}

/// The installed recorder cannot remove a series, so those that come and go are rendered separately.
static CHANGING_SERIES: parking_lot::Mutex<String> = parking_lot::Mutex::new(String::new());

/// Replaces the series that [`exposition`] adds.
pub fn set_changing_series(rendered: String) {
    *CHANGING_SERIES.lock() = rendered;
}

/// Returns the response to a scrape. `rendered` comes from the installed recorder.
pub fn exposition(rendered: &str) -> String {
    let all = format!("{rendered}\n{}", CHANGING_SERIES.lock());
    annotate(&all)
}

/// Adds help texts and deprecated names to metrics in the Prometheus text format.
pub fn annotate(rendered: &str) -> String {
    let mut text = String::with_capacity(2 * rendered.len());
    // Each metric starts with `# TYPE name kind`. Label values cannot contain a raw newline.
    for metric in format!("\n{rendered}").split("\n# TYPE ").skip(1).map(str::trim_end) {
        let name = metric.split(' ').next().unwrap_or_default();
        if let Some((_, help)) = help_texts().find(|(known, _)| *known == name) {
            text += &format!("# HELP {name} {help}\n");
        }
        text += &format!("# TYPE {metric}\n\n");
        if let Some((_, old)) = DEPRECATED_NAMES.iter().find(|(current, _)| *current == name) {
            text += &format!("# HELP {old} Deprecated: use {name}.\n# TYPE ");
            text.extend(metric.lines().map(|line| line.replacen(name, old, 1) + "\n"));
            text.push('\n');
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn help_and_deprecated_names_are_added() {
        let rendered = "# TYPE hay_filer_gc_blocked gauge\nhay_filer_gc_blocked{a=\"# TYPE \"} 2\n\n\
                        # TYPE other counter\nother 1\n\n";
        let expected = [
            "# HELP hay_filer_gc_blocked Copies that the last round of garbage collection could not delete.",
            "# TYPE hay_filer_gc_blocked gauge",
            "hay_filer_gc_blocked{a=\"# TYPE \"} 2",
            "",
            "# HELP hay_filer_garbage_hindered Deprecated: use hay_filer_gc_blocked.",
            "# TYPE hay_filer_garbage_hindered gauge",
            "hay_filer_garbage_hindered{a=\"# TYPE \"} 2",
            "",
            "# TYPE other counter",
            "other 1",
            "",
        ];
        assert_eq!(annotate(rendered).lines().collect::<Vec<_>>(), expected);
        assert_eq!(annotate(""), "");
    }
}
