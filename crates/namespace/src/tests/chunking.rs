use crate::model::chunked::files_are_cut;
use crate::rows::MemoryRows;

#[test]
fn files_are_cut_as_their_directories_say() {
    files_are_cut(&mut MemoryRows::new());
}
