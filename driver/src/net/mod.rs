//! The parts that connections of clients and links between nodes share.

pub(crate) mod listener;
pub(crate) mod read_size;
pub(crate) mod send_queue;
pub(crate) mod slots;
pub(crate) mod unix;
pub(crate) mod work_list;
