//! Checks that a history of appends and reads on one log is linearizable. Commands are unique, so the log
//! gives their order, and the checker only compares it with the observed real-time order.

/// One client operation. Times may be in any monotonic unit.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Operation {
    pub(super) started: u64,
    /// `None` if the outcome is unknown.
    pub(super) ended: Option<u64>,
    pub(super) kind: OperationKind,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum OperationKind {
    /// An append of this command, with the index returned to the client, if any.
    Append(String, Option<usize>),
    /// An append of this command that was definitely rejected.
    Refused(String),
    /// A read that saw this many commands.
    Read(usize),
}

/// Returns the first violation as an error.
pub(super) fn check(log: &[String], history: &[Operation]) -> Result<(), String> {
    let mut index_of = std::collections::HashMap::new();
    for (index, command) in log.iter().enumerate() {
        if let Some(before) = index_of.insert(command, index) {
            return Err(format!("{command} was applied twice, at {before} and {index}"));
        }
    }
    // Each operation takes effect between `started` and `ended`, so it must follow every operation that ended
    // before it began.
    let mut events = Vec::new();
    for operation in history {
        let (lowest, highest) = match &operation.kind {
            OperationKind::Append(command, acked_index) => match (index_of.get(command), acked_index) {
                (Some(index), Some(acked_index)) if index != acked_index => {
                    return Err(format!("{command} is at {index}, but its client received {acked_index}"));
                }
                (None, Some(_)) => return Err(format!("{command} was acknowledged and is lost")),
                (None, None) => continue,
                // After an append at index i, the log has length i + 1.
                (Some(index), _) => (index + 1, index + 1),
            },
            OperationKind::Refused(command) => match index_of.get(command) {
                Some(index) => return Err(format!("{command} was refused, and is at {index}")),
                None => continue,
            },
            OperationKind::Read(length) if *length > log.len() => {
                return Err(format!("{operation:?} read entries that are not in the log"));
            }
            OperationKind::Read(length) => (*length, *length),
        };
        events.push((operation, lowest, highest));
    }
    for (a, _, length_after_a) in &events {
        let Some(ended) = a.ended else { continue };
        for (b, length_at_b, _) in &events {
            let added_by_b = matches!(b.kind, OperationKind::Append(..)) as usize;
            if ended < b.started && *length_at_b < length_after_a + added_by_b {
                return Err(format!("{b:?} came after {a:?} and does not see it"));
            }
        }
    }
    Ok(())
}

mod tests {
    use super::*;

    fn log() -> Vec<String> {
        ["a", "b", "c"].map(str::to_owned).to_vec()
    }

    fn append(command: &str, acked_index: Option<usize>, started: u64, ended: Option<u64>) -> Operation {
        Operation { started, ended, kind: OperationKind::Append(command.to_owned(), acked_index) }
    }

    fn read(length: usize, started: u64, ended: u64) -> Operation {
        Operation { started, ended: Some(ended), kind: OperationKind::Read(length) }
    }

    #[test]
    fn valid_history_passes() {
        let history = [
            append("a", Some(0), 0, Some(10)),
            append("b", None, 1, None),
            read(1, 5, 20),
            read(2, 5, 20),
            append("c", Some(2), 15, Some(30)),
            append("never", None, 2, None),
            read(3, 31, 32),
        ];
        check(&log(), &history).unwrap();
    }

    #[test]
    fn stale_reads_lost_writes_and_double_applies_are_caught() {
        let stale = [append("a", Some(0), 0, Some(1)), append("b", Some(1), 2, Some(3)), read(1, 4, 5)];
        assert!(check(&log(), &stale).is_err());
        let lost = [append("d", Some(3), 0, Some(1))];
        assert!(check(&log(), &lost).is_err());
        let twice = ["a", "b", "a"].map(str::to_owned);
        assert!(check(&twice, &[]).is_err());
        let shrinking_reads = [read(2, 0, 1), read(1, 2, 3)];
        assert!(check(&log(), &shrinking_reads).is_err());
        let reordered = [append("b", Some(1), 0, Some(1)), append("a", Some(0), 2, Some(3))];
        assert!(check(&log(), &reordered).is_err());
        let read_before_write = [read(3, 0, 1), append("c", Some(2), 2, Some(3))];
        assert!(check(&log(), &read_before_write).is_err());
        let refused = Operation { started: 0, ended: Some(1), kind: OperationKind::Refused("a".to_owned()) };
        assert!(check(&log(), &[refused]).is_err());
        let wrong_index = [append("a", Some(1), 0, Some(1))];
        assert!(check(&log(), &wrong_index).is_err());
    }
}
