//! The queue of copies that have yet to reach the off-site bucket. See [`crate::features::offsite`].

use hay_common::ids::ContentHash;
use hay_common::model::Location;

use crate::command::Context;
use crate::rows::{Rows, RowsError, read};
use crate::schema::copies::Shipment;
use crate::schema::offsite::{ShipperRow, ship_queue, shipper};
use crate::schema::values::{CopyRow, EmptyValue};

pub fn shipper_row(rows: &dyn Rows) -> Result<ShipperRow, RowsError> {
    Ok(read(rows, &shipper())?.unwrap_or_default())
}

/// Queues a copy that has just got its needle, if shipping is on. The caller writes `row`.
pub(crate) fn enqueue(context: &mut Context<'_, '_>, hash: &ContentHash, row: &mut CopyRow) {
    if let (Some(epoch), Location::Volume { .. }) = (context.ship_epoch, row.copy.location) {
        context.batch.put(ship_queue(epoch, hash, row.copy.id), &EmptyValue);
        row.shipment = Some(Shipment::Queued(epoch));
    }
}

/// Forgets a copy's shipment. The caller writes `row`.
pub(crate) fn dequeue(context: &mut Context<'_, '_>, hash: &ContentHash, row: &mut CopyRow) {
    if let Some(Shipment::Queued(epoch)) = row.shipment.take() {
        context.batch.remove(ship_queue(epoch, hash, row.copy.id));
    }
}

/// Whether the recovery point in progress may still have to read the copy's needle.
pub(crate) fn is_awaited(rows: &dyn Rows, row: &CopyRow) -> Result<bool, RowsError> {
    Ok(matches!(row.shipment, Some(Shipment::Queued(epoch)) if epoch < shipper_row(rows)?.held_below))
}
