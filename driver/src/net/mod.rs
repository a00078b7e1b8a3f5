//! Networking building blocks for client connections and for links between nodes.
//!
//! | file | purpose |
//! | --- | --- |
//! | `listener` | accepts connections at a bounded rate, and sets their socket options |
//! | `unix` | the Unix domain socket for clients |
//! | `slots` | a slab of connections whose keys are never reused |
//! | `work_list` | a list of connections that have work to do |
//! | `read_size` | predicts the size of the next read |
//! | `send_queue` | asks the kernel how much output is still unacknowledged |

pub(crate) mod listener;
pub(crate) mod read_size;
pub(crate) mod send_queue;
pub(crate) mod slots;
pub(crate) mod unix;
pub(crate) mod work_list;
