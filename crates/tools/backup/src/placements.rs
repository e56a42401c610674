//! The placements of a cluster and of its databases, as a backup records them.
//!
//! Always holds: a placement has only the fields `home`, `only` and `survive` of `psdbPlacement`, in this order.

use std::collections::BTreeMap;
use std::fmt;

use bson::{Bson, Document, doc};

/// Where the data of a database belongs. The default sets no rule.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Placement(Document);

/// All placements that were set at one time.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Placements {
    /// It holds for each database without its own.
    pub(crate) cluster: Placement,
    pub(crate) databases: BTreeMap<String, Placement>,
}

/// What a backup knows about the placements for the data of one moment.
pub(crate) struct Recorded {
    /// The last record before the moment.
    pub(crate) before: Placements,
    /// The first record after it. A change is recorded when a run notices it, so these may have held at the moment already.
    pub(crate) after: Placements,
    pub(crate) newest: Placements,
}

impl Recorded {
    /// The placements that a restore sets.
    pub(crate) fn wanted(&self) -> Placements {
        self.before.confined_by(&self.after).confined_by(&self.newest)
    }

    /// An earlier placement of a database, or of the cluster, that has confined the data to another area than `wanted`.
    pub(crate) fn rival(&self, database: Option<&str>, wanted: &Placement) -> Option<&Placement> {
        let earlier =
            [&self.before, &self.after].map(|all| database.map_or(&all.cluster, |name| all.of(name)));
        earlier.into_iter().find(|earlier| earlier.contradicts(wanted))
    }
}

impl Placement {
    /// The field `placement` of a record or a reply. A zone gets its `region`, because another cluster may have that zone elsewhere.
    pub(crate) fn in_document(document: &Document) -> Option<Placement> {
        let fields = document.get_document("placement").ok()?;
        let region = document.get_str("region").ok().filter(|region| !region.is_empty());
        let field = |name: &str| {
            let value = fields.get_str(name).ok()?;
            let region = region.filter(|region| name != "survive" && value != *region);
            Some((
                name.to_owned(),
                Bson::from(region.map_or_else(|| value.to_owned(), |region| format!("{region}/{value}"))),
            ))
        };
        Some(Placement(["home", "only", "survive"].into_iter().filter_map(field).collect()))
    }

    pub(crate) fn fields(&self) -> Document {
        self.0.clone()
    }

    pub(crate) fn is_set(&self) -> bool {
        !self.0.is_empty()
    }

    pub(crate) fn confines(&self) -> bool {
        self.0.contains_key("only")
    }

    /// Whether both confine the data, to different areas.
    pub(crate) fn contradicts(&self, other: &Placement) -> bool {
        self.confines() && other.confines() && self.0.get("only") != other.0.get("only")
    }
}

/// As the options of `psdb placement`.
impl fmt::Display for Placement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let options = self.0.iter().filter_map(|(name, value)| Some(format!("--{name} {}", value.as_str()?)));
        f.write_str(&Vec::from_iter(options).join(" "))
    }
}

impl Placements {
    /// `None` if the value is no list of placements.
    pub(crate) fn parse(list: &Bson) -> Option<Placements> {
        let mut all = Placements::default();
        for item in list.as_array()? {
            let item = item.as_document()?;
            let placement = Placement::in_document(item)?;
            match item.get_str("database") {
                Ok(database) => drop(all.databases.insert(database.to_owned(), placement)),
                Err(_) => all.cluster = placement,
            }
        }
        Some(all)
    }

    pub(crate) fn encode(&self) -> Bson {
        let own = self.databases.iter().map(|(database, placement)| (Some(database.as_str()), placement));
        let all = own.chain(self.cluster.is_set().then_some((None, &self.cluster)));
        all.map(|(database, placement)| doc! { "database": database, "placement": placement.fields() })
            .collect()
    }

    /// The placement that holds for a database.
    pub(crate) fn of(&self, database: &str) -> &Placement {
        self.databases.get(database).unwrap_or(&self.cluster)
    }

    /// Takes the later placement wherever it confines the data to a new area. A rule on where data may be also covers its earlier versions,
    /// and a backup that runs once a day learns of the rule a day late.
    pub(crate) fn confined_by(&self, later: &Placements) -> Placements {
        let stricter = |own: &Placement, later: &Placement| {
            if later.confines() && !own.confines() || later.contradicts(own) {
                later.clone()
            } else {
                own.clone()
            }
        };
        let cluster = stricter(&self.cluster, &later.cluster);
        let names = self.databases.keys().chain(later.databases.keys());
        let mut databases =
            BTreeMap::from_iter(names.map(|name| (name.clone(), stricter(self.of(name), later.of(name)))));
        let is_own = |name: &String| self.databases.contains_key(name) || later.of(name).confines();
        databases.retain(|name, own| own.is_set() && (is_own(name) || *own != cluster));
        Placements { cluster, databases }
    }
}
