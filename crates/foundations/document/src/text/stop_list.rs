//! The lists of stop words. `language` looks words up in them.
//!
//! No library has the lists of MongoDB 8.0. They are NLTK's with the differences below, which are those of searches in both.
//! Invariant: a list never changes, because the entries of stored indexes depend on it.

use std::collections::HashSet;

use serde::{Deserialize, Serialize};

use super::Language;

/// Whose stop words a text index leaves out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StopList {
    /// Those of NLTK, in an index whose definition names no list.
    #[default]
    Nltk,
    /// Those of MongoDB.
    MongoDb,
}

impl StopList {
    pub(super) fn is_default(&self) -> bool {
        *self == StopList::default()
    }

    /// The words of a language, which has this ISO 639-1 code.
    pub(super) fn words(self, language: Language, code: &str) -> HashSet<&'static str> {
        // MongoDB's code for Norwegian is that of one of its two forms.
        let code = if code == "nb" { "no" } else { code };
        let mut words: HashSet<_> = stop_words::lookup(code).unwrap_or_default().iter().copied().collect();
        if self == StopList::MongoDb {
            let Difference { added, removed } = difference(language);
            words.extend(added.split_whitespace());
            for word in removed.split_whitespace() {
                words.remove(word);
            }
        }
        words
    }
}

/// The stop words that only MongoDB has, and those that only NLTK has.
#[derive(Default)]
struct Difference {
    added: &'static str,
    removed: &'static str,
}

fn difference(language: Language) -> Difference {
    match language {
        Language::English => Difference {
            added: "can't cannot could here's how's let's ought that's there's what's when's where's who's \
                why's would",
            removed: "ain aren can couldn d didn doesn don hadn hasn haven isn it'd it'll just ll m ma mightn \
                mightn't mustn needn needn't now o re s shan should've shouldn t that'll ve wasn weren \
                will won wouldn y",
        },
        Language::Finnish => Difference { added: "tuota tällä", removed: "tallä tuotä" },
        Language::French => Difference {
            added: "a alors aucun aussi autre avant avoir bon car ceci cela cet cette ceux chaque ci comme \
                comment dedans dehors depuis deux devoir devrait devrez devriez devrions devrons devront \
                dois doit donc dos droite dès début dù elles encore faire fais faisez fait faites fois \
                font force haut hors ici juste leurs là maintenant moins mot ni nom nommé nommée nommés \
                nouveau nouveaux où parce parole personne personnes peu peut plupart pourquoi quand quel \
                quelle quelles quels sans seulement si sien soi sous sujet tandis tellement tels tous \
                tout trop très valeur voient vois voit vont vu ça état être",
            removed: "ayante ayantes ayants c s étante étantes étants étée étées",
        },
        Language::German => {
            Difference { added: "unse unsem unsen unses", removed: "anderr unsere unserem unseren unseres" }
        }
        Language::Italian => Difference {
            added: "adesso allora altre altri altro ancora avere dentro ecco fare fino fra giù me no però \
                pochi poco qua quasi qui quindi senza sopra sotto stare stesso te vai",
            removed: "",
        },
        Language::Portuguese => Difference { added: "", removed: "estar haver ser é" },
        Language::Romanian => Difference {
            added: "acolo acum aiurea alaturi asemenea astazi azi b bine c capat conform d degraba exact f g \
                geaba h j k l mare n niciodata p plus r s x z",
            removed: "această acei acele aceşti aceştia aibă alea altcineva astea aveţi aş aţi cât câte câtva \
                câţi cînd cît cîte cîtva cîţi că căci cărei căror cărui către dacă dată dau deşi doi \
                doilea două drept după dă eram eşti fiecare fii fim fiu fiţi fără lângă lîngă mea mei \
                mele mereu meu mie mine multă mulţi mâine mîine mă nişte noastre noastră nostru nouă \
                noştri oricare oricine oricând oricât oricînd oricît oriunde patra patru pic poate pot \
                prima primul puţin puţina puţină până pînă spate sunteţi să săi său ta tale tine toată \
                totuşi toţi trei treia treilea tăi tău undeva uneia unora unu unuia vi voastre voastră \
                vostru vouă voştri vă zi zice îi îl îmi în îţi ăla ălea ăsta ăstea ăştia şi ţi ţie",
        },
        // Some of these are misspelt in MongoDB.
        Language::Russian => Difference {
            added: "вроем говорил еловек ем еред ерез жизнь заем кажется конено луше ниего од осле оти отом \
                отому оять ри ро сегодня сейас сказал сказала сказать теерь тоб тобы уть",
            removed: "впрочем еще зачем конечно лучше ничего опять перед по под после потом потому почти при \
                про сейчас теперь чего чем через что чтоб чтобы чуть",
        },
        Language::Spanish => Difference {
            added: "sido siendo",
            removed: "sentid sentida sentidas sentido sentidos siente sintiendo",
        },
        // Some of these are misspelt in MongoDB.
        Language::Turkish => Difference {
            added: "altmýþ altý bana bazý ben benden beni benim beþ bin bir birkez birþey birþeyi bizden \
                bizi bizim buna bunda bundan bunu bunun dahi doksan dokuz dört elli iki katrilyon kimden \
                kime kimi kýrk milyar milyon mý nasýl on ona ondan onlar onlardan onlari onlarýn onu \
                otuz sekiz seksen sen senden seni senin sizden sizi sizin trilyon yedi yetmiþ yirmi yüz \
                üç þey þeyden þeyi þeyler þu þuna þunda þundan þunu",
            removed: "aslında az bazı birşey eğer mı nasıl o şey şu",
        },
        _ => Difference::default(),
    }
}
