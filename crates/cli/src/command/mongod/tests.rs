//! From flags and files to the options of a node. No node is started.

use super::*;

fn translated(flags: &str, file: &str) -> Result<Options, String> {
    let config = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(&config, file).expect("written");
    let path = config.path().to_str().expect("text");
    let words = ["mongod", "-f", path].into_iter().chain(flags.split_whitespace());
    let matches = parse(words.map(OsString::from).collect()).map_err(|error| wrong_usage(&error));
    let options =
        matches.and_then(|(matches, mistakes)| translate::options(&Given::read(&matches, mistakes)));
    options.map_err(|failure| failure.message.replace(path, "FILE"))
}

#[test]
fn flags_and_both_formats_of_the_file_mean_the_same() {
    let flags = "--dbpath /d --port=1 --auth --replSet 007 -vv --setParameter enableTestCommands=1";
    let options = translated(flags, "# nothing\n---\n").expect("valid");
    assert_eq!(
        (options.listen.as_deref(), options.replica_set.as_deref()),
        (Some("127.0.0.1:1"), Some("007"))
    );
    assert!(options.auth && options.test_commands);
    for file in [
        "\u{feff}storage:\r\n  dbPath: /d\r\n  journal:\n    enabled: true\nnet: {port: 1}\nsharding:\nsecurity.authorization: enabled\n\
         replication:\n  replSetName: 007 # a = b\nsystemLog: {verbosity: 2}\nsetParameter:\n  enableTestCommands: true\n",
        "# old: yes\ndbpath=/d\nport = 1 # one\nauth = true\nreplSet = 007\nverbose = 2\nsetParameter = enableTestCommands=1\n",
    ] {
        assert_eq!(translated("", file).as_ref(), Ok(&options));
    }
}

#[test]
fn the_former_names_of_tls_options_mean_the_same() {
    let expected = Ok(translated("--tlsMode requireTLS --tlsCertificateKeyFile k", "").expect("valid"));
    assert_eq!(translated("--sslMode requireSSL -sslPEMKeyFile k", ""), expected);
    assert_eq!(translated("", "net: {ssl: {mode: requireSSL, PEMKeyFile: k}}"), expected);
    let both = translated("", "net: {tls: {mode: requireTLS}, ssl: {mode: disabled}}");
    assert!(both.expect_err("refused").contains("set twice"));
}

#[test]
fn flags_override_the_file() {
    let file = "net: {port: 1, bindIpAll: true}\nsecurity: {authorization: enabled}";
    let options = translated("--port 2 --bind_ip 127.0.0.2 --noauth", file).expect("valid");
    assert_eq!((options.listen.as_deref(), options.auth), (Some("127.0.0.2:2"), false));
    assert_eq!(translated("-vv", "setParameter: {logLevel: 0}"), translated("-vv", ""));
}

#[test]
fn clients_must_sign_in_if_noauth_is_false() {
    let auth = |flags: &str, file: &str| translated(flags, file).expect("valid").auth;
    assert!(auth("", "noauth = false"));
    assert!(!auth("", "noauth = true") && !auth("--noauth", "noauth = false"));
}

#[test]
fn ipv6_alone_adds_its_loopback_address() {
    assert_eq!(translated("--ipv6", ""), translated("--bind_ip 127.0.0.1,::1", ""));
}

#[test]
fn no_address_is_bound_twice() {
    for (hosts, expected) in [
        ("127.0.0.1,10.0.0.5,localhost", "10.0.0.5:27017 [127.0.0.1]"),
        ("127.0.0.1,::1,0.0.0.0", "0.0.0.0:27017 [::1]"),
        ("::,*", "[::]:27017 []"),
    ] {
        let options = translated(&format!("--insecure --bind_ip {hosts}"), "").expect("valid");
        assert_eq!(format!("{} {:?}", options.listen.expect("one"), options.also_listen), expected);
    }
}

#[test]
fn only_insecure_waives_tls_or_signing_in() {
    for addresses in ["--bind_ip_all", "--bind_ip 127.0.0.1,10.0.0.5"] {
        for flags in ["", "--noauth", "--auth", "--auth --tlsMode preferTLS", "--tlsMode requireTLS"] {
            let refusal = translated(&format!("{addresses} {flags}"), "").expect_err(flags);
            assert!(refusal.contains("Only --insecure or PSDB_INSECURE"), "{refusal}");
            assert!(translated(&format!("{addresses} {flags} --insecure"), "").is_ok());
        }
        assert!(
            translated(&format!("{addresses} --keyFile k --tlsMode requireTLS"), "").expect("valid").auth
        );
    }
}

#[test]
fn sizes_take_units() {
    let options = translated("--wiredTigerCacheSizeGB 0.25 --oplogSize 2048", "").expect("valid");
    assert_eq!(options.cache_bytes, Some(256 << 20));
    assert_eq!(
        translated("--wiredTigerCacheSizeGB 256MiB --setParameter changeLogNodeMiB=2GiB", ""),
        Ok(options)
    );
}

#[test]
fn a_flag_may_have_one_dash() {
    let options = translated("--port 1 --dbpath /d --fork --slowms -1 -vv", "").expect("valid");
    assert_eq!(translated("-port 1 -dbpath=/d -fork -slowms -1 -vv", ""), Ok(options));
}

#[test]
fn the_configuration_string_sets_the_size_of_the_cache() {
    for text in
        ["cache_size=256M", "\"cache_size=256M\"", "eviction=(a=1,cache_size=1G),cache_size=268435456,"]
    {
        let options =
            translated(&format!("--wiredTigerCacheSizeGB 1 --wiredTigerEngineConfigString={text}"), "");
        assert_eq!(options.expect(text).cache_bytes, Some(256 << 20));
    }
}

#[test]
fn tuning_changes_no_option() {
    let flags = "--unixSocketPrefix /run --directoryperdb --setParameter logicalSessionRefreshMillis=1 \
                 --wiredTigerIndexConfigString leaf_page_max=8K";
    let file = "systemLog: {component: {query: {verbosity: 1}}}\nsetParameter: {tcmallocReleaseRate: 5}";
    assert_eq!(translated(flags, file).expect("valid"), translated("", "").expect("valid"));
}

#[test]
fn the_block_compressor_is_a_parameter() {
    let options = translated("--setParameter blockCompressor=zstd", "");
    assert!(options.is_ok() && options != translated("", ""));
    assert_eq!(translated("--wiredTigerCollectionBlockCompressor zstd", ""), options);
    assert_eq!(translated("", "storage: {wiredTiger: {collectionConfig: {blockCompressor: zstd}}}"), options);
}

#[test]
fn the_profiling_mode_is_a_level() {
    let options = translated("", "operationProfiling: {mode: slowOp}").expect("valid");
    assert_eq!(options.mongod.as_ref().map(|parameters| parameters.profiling_level), Some(1));
    assert_eq!(translated("--profile 1", ""), Ok(options));
}

#[test]
fn one_start_names_all_mistakes() {
    let flags = "--first 1 --second=2 --shardsvr --third --port x --logRotate never --tlsMode x";
    let file =
        "net: {bindIp: [a, [b]], prot: 1}\nsetParameter: {one: 1, two: 2}\nsharding: {clusterRole: shardsvr}";
    let refusal = translated(flags, file).expect_err("refused");
    let expected =
        "--first --second --third --shardsvr bindIp prot clusterRole --port .one .two --tlsMode --logRotate";
    assert_eq!(refusal.lines().count(), expected.split(' ').count(), "{refusal}");
    assert!(refusal.lines().zip(expected.split(' ')).all(|(line, name)| line.contains(name)), "{refusal}");
    assert!(translated("", &"x = 1\n".repeat(150)).expect_err("refused").ends_with("and 50 more"));
}

#[test]
fn what_cannot_be_honoured_is_refused_with_its_place() {
    for (flags, file, expected) in [
        ("--shardsvr", "", "--shardsvr: this is not supported"),
        ("--repair", "", "a normal start recovers from a crash"),
        ("--syslog", "", "cannot send its log to syslog"),
        ("--storageEngine inMemory", "", "--storageEngine: this is not supported"),
        ("--wiredTigerCollectionBlockCompressor lzma", "", "is not a block compressor"),
        ("--tlsCRLFile x", "", "PSDB does not have the option '--tlsCRLFile'"),
        ("--port 65536", "", "--port: '65536' is no number"),
        ("--wiredTigerCacheSizeGB NaN", "", "is no size"),
        ("--auth --noauth", "", "contradicts"),
        ("--tlsMode requireTLS --tlsCAFile x", "", "cannot demand a certificate"),
        ("--tlsCertificateKeyFile x", "", "TLS is disabled"),
        ("--setParameter notablescan=1", "", "is always false"),
        ("--setParameter ttlMonitorSleepSecs=0", "", "Invalid value"),
        ("", "setParameter: {scramIterationCount: 20000}", "has no parameter"),
        ("--setParameter internalQueryIgnoreUnknownJSONSchemaKeywords=1", "", "has no parameter"),
        ("--setParameter localLogicalSessionTimeoutMinutes=0", "", "must be a positive whole number"),
        ("--setParameter authenticationMechanisms=SCRAM-SHA-1,PLAIN", "", "no mechanism 'PLAIN'"),
        ("--setParameter authenticationMechanisms=MONGODB-OIDC", "", "needs the parameter"),
        (
            "--wiredTigerEngineConfigString log=(a,b),encryption=(name=x)",
            "",
            "String encryption: this is not",
        ),
        ("--wiredTigerEngineConfigString log=(a,in_memory", "", "do not match"),
        ("--wiredTigerEngineConfigString cache_size=much", "", "String cache_size:"),
        ("--tlsDisabledProtocols TLS1_2", "", "always offers"),
        ("", "net:\n  prot: 1", "FILE:2: net.prot: PSDB does not have"),
        ("", "security:\n  authorization:\n", "FILE:2: security.authorization: it needs a value"),
        ("", "security: {authorization: enable}", "'enable' is none of"),
        ("", "net: {port: 1}\nnet: {port: 2}", "it is set twice"),
        ("", "net: {port: &a 1, bindIp: *a}", "no list or alias"),
        ("", "insecure: true", "PSDB does not have"),
        ("", "systemLog: {destination: file}", "FILE:1: systemLog.destination: it needs systemLog.path"),
        ("", "words", "FILE:1: expected"),
        ("", &"{a: ".repeat(100_000), "FILE:1:"),
        ("", &"#".repeat((1 << 20) + 1), "has more than"),
    ] {
        let refusal = translated(flags, file).expect_err(expected);
        assert!(refusal.contains(expected), "{refusal}");
    }
}
