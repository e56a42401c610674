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

    fn confines(&self) -> bool {
        self.0.contains_key("only")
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

    /// Takes the later placement wherever only that one confines the data. A rule on where data may be also covers its earlier versions,
    /// and a backup that runs once a day learns of the rule a day late.
    pub(crate) fn confined_by(&self, later: &Placements) -> Placements {
        let stricter = |own: &Placement, later: &Placement| {
            if later.confines() && !own.confines() { later.clone() } else { own.clone() }
        };
        let cluster = stricter(&self.cluster, &later.cluster);
        let names = self.databases.keys().chain(later.databases.keys());
        let mut databases =
            BTreeMap::from_iter(names.map(|name| (name.clone(), stricter(self.of(name), later.of(name)))));
        databases.retain(|name, own| own.is_set() && (self.databases.contains_key(name) || *own != cluster));
        Placements { cluster, databases }
    }
}
