//! The names under which a simulator counts noticed damage, and rare changes of the membership.

pub const LOST_RECORD: &str = "row 2: bad record refused, with its place";
pub const WILD_LENGTH: &str = "row 10: wild length refused";
pub const BAD_SNAPSHOT: &str = "row 14: corrupt or short snapshot refused";
pub const NO_VOTE: &str = "row 16: lost vote refused";
pub const NO_IDENTITY: &str = "row 18: lost identity refused";
pub const VERSION: &str = "row 22: unknown version refused";
pub const ASTRAY: &str = "row 11: stale or misdirected write refused";
pub const WIPED: &str = "row 19: wiped disk fenced";
pub const ROLLED_BACK: &str = "row 19: rolled-back disk fenced";
pub const CHANGE_CUT: &str = "membership: change rolled back";
pub const JOINT_LEFT: &str = "membership: joint configuration left by another leader";
pub const JOINT: &str = "membership: joint configuration entered";
pub const JOINT_START: &str = "membership: started in a joint configuration";
pub const LEARNER_START: &str = "membership: started as a learner";
