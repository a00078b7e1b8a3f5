//! Finds the parts of a state that a snapshot would not give back as they were.
//!
//! # The problem
//!
//! Serde leaves a field with `skip`, `skip_serializing` or `skip_deserializing` out without a
//! trace, so a restart would empty it. And a clone of the state shares whatever is behind an `Arc`.
//! If that is a lock or a cell, later commands change the clone from which a snapshot is written,
//! and a restart applies those commands twice.
//!
//! # The method
//!
//! A *place* is a path through the state's types, such as the values of the map `users`. Each place
//! must meet three rules:
//!
//! 1. Its type is no lock or cell behind an `Arc`.
//! 2. The fields that its derived `Deserialize` reads account for its size. A field that fits into
//!    padding is missed.
//! 3. Its `Serialize` writes each of those fields in at least one value.
//!
//! The last two rules apply only if the state has no hook that rebuilds its fields, and only to
//! places that derived code and well-known containers lead to. Any other code of the user may
//! rebuild a field too.
//!
//! At its start, a node finds the places from the types, and makes up a small value for each. Some
//! types need real data, such as a struct with a `Uuid`. So each snapshot applies the same rules to
//! the places of the values that it saves.
//!
//! | file | job |
//! | --- | --- |
//! | `mod.rs` | the rules |
//! | `places.rs` | finds the places of a value, and the fields that are written there |
//! | `probe.rs` | asks a type's `Deserialize` what it reads at a place |
//! | `sample.rs` | makes up a value that has a given place |

mod places;
mod probe;
mod sample;
#[cfg(test)]
mod tests;

use alloc::collections::BTreeSet;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::alloc::Layout;
use core::any::type_name;

use serde::Serialize;
use serde::de::DeserializeOwned;

use self::places::Places;
use self::probe::{Field, Form, Kind, Prober};
use self::sample::Sample;
use super::parts::types;
use super::problem::Problem;
use crate::replica::Supervisor;

type Name = &'static str;

/// One step of the path to a place.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Field(Name),
    Variant(Name),
    /// A position in a tuple. The keys of a map have 0 and its values 1, and the content of any
    /// other container has 0.
    Position(usize),
}

/// A breach of one of the three rules, with the name of the type.
#[derive(Debug)]
enum Flaw {
    SharedCell(Name),
    Unread(Name),
    Unwritten(Name, Step),
}

/// A flaw with the path to its place.
type Found = (Flaw, Vec<Step>);

impl Flaw {
    fn describe(&self) -> String {
        let short = |name: Name| name.split('<').next().and_then(|it| it.rsplit("::").next()).unwrap_or(name);
        match *self {
            Self::SharedCell(name) => format!("the state has the type `{}` behind an `Arc`", short(name)),
            Self::Unread(name) => {
                format!("the type `{}` has a field with #[serde(skip)] or `skip_deserializing`", short(name))
            }
            Self::Unwritten(name, Step::Field(field) | Step::Variant(field)) => {
                format!("the type `{}` has `skip_serializing` on its field `{field}`", short(name))
            }
            Self::Unwritten(name, Step::Position(_)) => {
                format!("the type `{}` has a field with `skip_serializing`", short(name))
            }
        }
    }
}

fn located(why: String, path: &[Step]) -> Problem {
    path.iter().rfold(Problem::new(why), |problem, step| match step {
        Step::Field(name) | Step::Variant(name) => problem.in_field(name),
        Step::Position(_) => problem.in_element("…"),
    })
}

/// Fails if the types of `M` show that a snapshot would not give the state back. `has_hook` says
/// whether the state rebuilds its skipped fields, and `hook` how to declare that. Only the default
/// value is searched unless the `supervisor` catches panics.
pub fn check_state<M: Default + Serialize + DeserializeOwned>(
    has_hook: bool,
    hook: &str,
    supervisor: Option<Supervisor>,
) -> Result<(), String> {
    let mut search = Search::new::<M>(has_hook, supervisor.filter(Supervisor::catches));
    search.prober.guard(&mut || search.places.walk(&M::default()));
    let Err((flaw, path)) = search.explore(type_name::<M>()).and_then(|()| search.judge_places()) else {
        return Ok(());
    };
    let what = located(flaw.describe(), &path);
    Err(match flaw {
        Flaw::SharedCell(_) => format!(
            "{what}. A snapshot would share that value with later commands, and a restart would apply them twice; nothing \
             was changed. Keep the plain value in the state, such as `T` in place of `Arc<Mutex<T>>`, or change an `Arc<T>` \
             with `Arc::make_mut`. Both have the same encoding, so the stored data still opens"
        ),
        Flaw::Unread(_) | Flaw::Unwritten(..) => format!(
            "{what}. A restart would empty that field; nothing was changed. Replace that attribute with \
             #[serde(default)], or rebuild the field in {hook}. If the field may be lost, leave that function empty. A build that \
             saves the field has another state, so give it to all nodes together, and align their states if health asks for that"
        ),
    })
}

/// A search of one state, which may be shown in several parts.
pub(super) struct Search {
    has_hook: bool,
    places: Places,
    prober: Prober,
    /// Makes up a state that has the given path, and adds its places. Returns whether that was
    /// possible.
    walk_sample: fn(&[Step], &mut Places) -> bool,
}

impl Search {
    pub(super) fn new<M: Serialize + DeserializeOwned>(
        has_hook: bool,
        supervisor: Option<Supervisor>,
    ) -> Self {
        Self {
            has_hook,
            places: Places::new(type_name::<M>()),
            prober: Prober::new::<M>(supervisor),
            walk_sample: |path, places| {
                M::deserialize(Sample::along(path, type_name::<M>())).map(|state| places.walk(&state)).is_ok()
            },
        }
    }

    /// Adds the places of `state`, which must have the type of this search.
    pub(super) fn walk<M: Serialize>(&mut self, state: &M) -> &mut Self {
        self.places.walk(state);
        self
    }

    /// Fails if a snapshot of the values so far would not give them back.
    pub(super) fn finish(&mut self) -> Result<(), Problem> {
        self.judge_places().map_err(|(flaw, path)| {
            let advice = match flaw {
                Flaw::SharedCell(_) => "keep the plain value, which has the same encoding",
                Flaw::Unread(_) | Flaw::Unwritten(..) => {
                    "use #[serde(default)] and restart all nodes together, or rebuild the field in `after_load`"
                }
            };
            located(format!("{}; {advice}", flaw.describe()), &path)
        })
    }

    /// Finds the places from the types, applies the first two rules, and adds a sample for the
    /// third.
    fn explore(&mut self, root: Name) -> Result<(), Found> {
        // A hand-written `Deserialize` of any type gets an error from its first call, and may
        // unwrap it.
        if !self.prober.catches() {
            return Ok(());
        }
        let (mut open, mut seen) = (Vec::from([(Vec::new(), root, false)]), BTreeSet::new());
        while let Some((path, name, is_shared)) = open.pop() {
            let content = types::content(name, is_shared);
            if let Some(cell) = content.shared_cell {
                return Err((Flaw::SharedCell(cell), path));
            }
            let Some(form) = self.prober.form(&path) else { continue };
            if form.kind != Kind::Variant && !seen.insert((form.name, content.is_shared)) {
                continue;
            }
            if !self.has_hook && form.kind != Kind::Container {
                self.check_size(&path, &form, false)?;
                self.add_sample(&path);
            }
            for step in form.steps {
                let path = [&path[..], &[step]].concat();
                let name = match step {
                    Step::Variant(_) => Some(form.name),
                    Step::Field(_) | Step::Position(_) => self.prober.field(&path).map(|it| it.type_name),
                };
                if let Some(name) = name.filter(|it| !types::is_plain(it)) {
                    open.push((path, name, content.is_shared));
                }
            }
        }
        Ok(())
    }

    /// Returns whether a sample with this `path` could be made.
    fn add_sample(&mut self, path: &[Step]) -> bool {
        let Self { prober, places, walk_sample, .. } = self;
        // A sample gives a struct its fields in their order.
        let by_position = |(at, step): (usize, &Step)| match step {
            Step::Field(_) => Some(Step::Position(prober.field(&path[..=at])?.position)),
            Step::Variant(_) | Step::Position(_) => Some(*step),
        };
        let mut is_made = false;
        if let Some(path) = path.iter().enumerate().map(by_position).collect::<Option<Vec<_>>>() {
            prober.guard(&mut || is_made = walk_sample(&path, places));
        }
        is_made
    }

    /// Applies the rules to the places of the values that were walked.
    fn judge_places(&mut self) -> Result<(), Found> {
        for place in 0..self.places.len() {
            if let Some(cell) = self.places[place].content.shared_cell {
                return Err((Flaw::SharedCell(cell), self.places.path(place)));
            }
            if self.has_hook || !self.places[place].has_fields {
                continue;
            }
            let (path, name) = (self.places.path(place), self.places[place].content.name);
            let Some(form) = self.prober.form(&path).filter(|it| it.name == name) else { continue };
            self.check_size(&path, &form, self.places[place].is_reordered)?;
            if matches!(form.kind, Kind::Struct(_) | Kind::Variant) {
                self.check_written(place, &path, &form)?;
            }
        }
        Ok(())
    }

    /// Returns the fields that `form` reads, each with its name and its aliases.
    fn fields(&self, path: &[Step], form: &Form) -> Option<Vec<(Field, Vec<Step>)>> {
        let mut fields = Vec::<(Field, Vec<Step>)>::new();
        for &step in &form.steps {
            let field = self.prober.field(&[path, &[step]].concat())?;
            match fields.iter_mut().find(|it| it.0.position == field.position) {
                Some((_, names)) => names.push(step),
                None => fields.push((field, [step].into())),
            }
        }
        Some(fields)
    }

    /// Applies the second rule. Unless the fields are known to be reordered, the type may have the
    /// padding of `repr(C)`.
    fn check_size(&self, path: &[Step], form: &Form, is_reordered: bool) -> Result<(), Found> {
        let end_of_fields = |path: &[Step], form: &Form, start: usize, is_packed: bool| {
            let append = |end: usize, field: Layout| {
                field.size() + if is_packed { end } else { end.next_multiple_of(field.align()) }
            };
            Some(self.fields(path, form)?.iter().map(|it| it.0.layout).fold(start, append))
        };
        let (whole, needed) = match form.kind {
            Kind::Struct(whole) => (whole, end_of_fields(path, form, 0, is_reordered)),
            // An enum has the size of its largest variant, after a tag that is at most as long as
            // its alignment.
            Kind::Enum(whole) => {
                let widen = |most: usize, variant: &Step| {
                    let path = [path, &[*variant]].concat();
                    Some(most.max(end_of_fields(&path, &self.prober.form(&path)?, whole.align(), false)?))
                };
                (whole, form.steps.iter().try_fold(whole.align(), widen))
            }
            Kind::Variant | Kind::Container => return Ok(()),
        };
        if needed.is_some_and(|it| it.next_multiple_of(whole.align()) < whole.size()) {
            return Err((Flaw::Unread(form.name), path.into()));
        }
        Ok(())
    }

    /// Applies the third rule.
    fn check_written(&mut self, place: usize, path: &[Step], form: &Form) -> Result<(), Found> {
        for (field, names) in self.fields(path, form).unwrap_or_default() {
            let is_written = |places: &Places| names.iter().any(|it| places[place].has(*it));
            // A field that only passes over old data has nothing to lose.
            let is_empty = field.layout.size() == 0 || field.type_name.contains("::IgnoredAny");
            if is_empty || is_written(&self.places) {
                continue;
            }
            // A hand-written `Serialize` may leave out a field with its default, so two other
            // values get a chance. In a tuple, `skip_serializing_if` does that silently too, and
            // only a sample can tell it from `skip_serializing`.
            let is_sampled = self.add_sample(path) & self.add_sample(&[path, &names[..1]].concat());
            if !is_written(&self.places) && (is_sampled || matches!(names[0], Step::Field(_))) {
                return Err((Flaw::Unwritten(form.name, names[0]), path.into()));
            }
        }
        Ok(())
    }
}
