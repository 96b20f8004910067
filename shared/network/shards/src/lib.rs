//! Divides slots among the members of a headless service. Stores divide blocks in this way, and receivers divide series.
//!
//! Each member finds the others by DNS, queries their Info API, and computes the owners of every slot itself. A new owner announces a slot
//! when it has loaded its data. The old owner gives a slot up only when all new owners announce it, and keeps serving it for a while,
//! because queries learn of the change with a delay. The members need no consensus: with different views of the membership, a slot is
//! served by more members than necessary, never by fewer.

mod assignment;
mod members;
mod schemes;

pub use assignment::{Division, Member, Shards};
pub use members::{Members, Sibling};
pub use schemes::Schemes;
