use super::*;

#[test]
fn tokens_have_positions_and_byte_offsets() {
    let english = Analyzers::default().get("lucene.english", "analyzer").expect("it is built in");
    let mut tokens = Vec::new();
    let positions = english.analyze("Zoë's in the meetings of", &mut |token| {
        tokens.push(format!("{} {} {}..{}", token.text, token.position, token.start, token.end));
    });
    assert_eq!(tokens, ["zoë 0 0..6", "meet 3 14..22"]);
    assert_eq!(positions, 5);
}
