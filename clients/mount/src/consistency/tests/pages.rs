//! Two readers follow a file of one page, while a local writer and another client append to it.

use super::{Fault, explore};
use crate::consistency::{Access, Pages, Update};

const READER: Access = Access { reads: true, writes: false, is_direct: false };
const WRITER: usize = 2;
const REMOTE: usize = 3;

#[derive(Clone, Copy)]
enum Step {
    SendGetattr,
    ReadSize,
    Begin(fn(&mut Pages) -> Update),
    Drop,
    Store,
    Finish,
    ApplyReply,
    DropAfterReply,
    Map,
    SendRead,
    Copy,
    Append,
    ApplyWrite,
    Grow,
}
use Step::*;

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Thread {
    next: usize,
    /// The kernel discards a reply if the attributes have changed since its request.
    is_overtaken: bool,
    size: u64,
    update: Option<Update>,
    has_resized: bool,
}

#[derive(Clone, Default, PartialEq, Eq, Hash)]
struct Model {
    pages: Pages,
    size: u64,
    kernel_size: u64,
    /// The number of bytes in the cached page that precede its padding.
    page: Option<u64>,
    /// The reader whose request keeps the page locked.
    filler: Option<usize>,
    threads: [Thread; 4],
}

impl Model {
    fn set_attributes(&mut self, size: u64) {
        self.kernel_size = size;
        for thread in &mut self.threads {
            thread.is_overtaken = true;
        }
    }

    fn step(&mut self, actor: usize, step: Step) -> Result<(), Fault> {
        let thread = self.threads[actor].clone();
        let update = thread.update.clone().unwrap_or_default();
        let is_locked = self.filler.is_some_and(|filler| filler != actor);
        match step {
            Drop | Store | DropAfterReply | SendRead | Copy if is_locked => return Ok(()),
            SendGetattr => self.threads[actor].is_overtaken = false,
            ReadSize => self.threads[actor].size = self.size,
            Begin(_) if self.pages.is_current() => {}
            Begin(_) if self.threads.iter().any(|other| other.update.is_some()) => return Ok(()),
            Begin(begin) => self.threads[actor].update = Some(begin(&mut self.pages)),
            Drop if update.stale.is_some() => {
                self.page = None;
                self.set_attributes(self.kernel_size);
            }
            Store if update.size > Some(self.kernel_size) => self.set_attributes(update.size.unwrap()),
            Finish if thread.update.is_some() => {
                self.pages.finish_update(&update);
                self.threads[actor].update = None;
            }
            ApplyReply if !thread.is_overtaken => {
                self.threads[actor].has_resized = thread.size != self.kernel_size;
                self.set_attributes(thread.size);
            }
            DropAfterReply if thread.has_resized => self.page = None,
            Map if thread.size > self.kernel_size => return Err("SIGBUS"),
            SendRead if self.page.is_none() => {
                self.page = Some(self.size);
                self.filler = Some(actor);
            }
            Copy if self.page.is_some_and(|bytes| bytes < self.kernel_size) => return Err("zeros"),
            Copy => self.filler = None,
            Append => {
                self.threads[actor].size = self.kernel_size + 1;
                self.pages.write_direct(self.size..self.size + 1, self.kernel_size + 1);
                self.size += 1;
            }
            ApplyWrite => self.set_attributes(self.kernel_size.max(thread.size)),
            Grow => {
                self.size += 1;
                self.pages.extend(None, self.size);
            }
            Drop | Store | Finish | ApplyReply | DropAfterReply | Map | SendRead => {}
        }
        self.threads[actor].next += 1;
        Ok(())
    }
}

fn faults(before_reply: &[Step], before_write_reply: &[Step]) -> Vec<Fault> {
    let reader =
        [&[SendGetattr, ReadSize], before_reply, &[ApplyReply, DropAfterReply, Map, SendRead, Copy]].concat();
    let writer = [&[Append], before_write_reply, &[ApplyWrite]].concat();
    let mut start =
        Model { pages: Pages::new(None, 1), size: 1, kernel_size: 1, page: Some(1), ..Model::default() };
    start.pages.open(READER);
    explore(start, 4, |model, actor| {
        let program: &[Step] = match actor {
            WRITER => &writer,
            REMOTE => &[Grow, Grow],
            _ => &reader,
        };
        program.get(model.threads[actor].next).map_or(Ok(()), |step| model.step(actor, *step))
    })
}

const UPDATE: [Step; 4] = [Begin(Pages::begin_update), Drop, Store, Finish];
const DROP: [Step; 3] = [Begin(Pages::begin_drop), Drop, Finish];

#[test]
fn readers_of_a_growing_file_get_neither_zeros_nor_sigbus() {
    assert_eq!(faults(&UPDATE, &DROP), [""; 0]);
}

#[test]
fn each_kind_of_update_is_needed() {
    assert_eq!(faults(&[], &DROP), ["SIGBUS", "zeros"]);
    assert_eq!(faults(&UPDATE, &[]), ["zeros"]);
}

#[test]
fn every_open_of_a_replaced_file_waits_until_the_old_pages_are_gone() {
    let mut pages = Pages::new(None, 5);
    pages.open(READER);
    pages.close(READER);
    pages.replace(None, 9);
    pages.open(READER);
    let update = pages.begin_update();
    assert_eq!(update, Update { stale: Some(0..u64::MAX), size: Some(9) });
    pages.open(READER);
    assert!(!pages.is_current());
    pages.finish_update(&update);
    assert!(pages.is_current());
}

#[test]
fn kernel_size_is_in_doubt_from_a_remote_shrink_to_a_local_truncation() {
    let mut pages = Pages::new(None, 9);
    pages.replace(None, 5);
    pages.replace(None, 7);
    assert!(pages.may_be_too_large());
    pages.truncate(0);
    assert!(!pages.may_be_too_large());
}
