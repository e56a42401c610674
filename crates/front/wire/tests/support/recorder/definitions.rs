//! The recorder's calls that change or describe collections, indexes and shards.

use super::*;

impl DefinitionBackend for Recorder {
    fn create<'a>(&'a self, cx: &'a OperationContext, command: CreateCommand) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.record(cx, format!("create {} {}", command.namespace, show(&command.options.to_document())))
        })
    }

    fn create_view<'a>(
        &'a self,
        _: &'a OperationContext,
        command: CreateViewCommand,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let stages = super::super::values::json::show(&Bson::Array(command.pipeline));
            let text = format!("create view {} on {} {stages}", command.namespace, command.view_on);
            self.record(&OperationContext::default(), text)
        })
    }

    fn change_view<'a>(&'a self, namespace: &'a Namespace, change: ViewChange) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let stages = change.pipeline.map(|stages| super::super::values::json::show(&Bson::Array(stages)));
            let text = format!("change view {namespace} on {:?} {stages:?}", change.view_on);
            self.record(&OperationContext::default(), text)
        })
    }

    fn drop_collection<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: Namespace,
    ) -> BoxFuture<'a, Result<usize>> {
        Box::pin(async move {
            self.record(cx, format!("drop {namespace}"))?;
            Ok(2)
        })
    }

    fn drop_database<'a>(&'a self, cx: &'a OperationContext, database: &'a str) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.record(cx, format!("dropDatabase {database}")) })
    }

    fn rename_collection<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: RenameCommand,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let RenameCommand { from, to, target } = command;
            self.record(cx, format!("rename {from} to {to}, target: {target:?}"))
        })
    }

    fn collection_options<'a>(
        &'a self,
        namespace: &'a Namespace,
    ) -> BoxFuture<'a, Result<Option<CollectionOptions>>> {
        Box::pin(async move { Ok(Some(options_of(&namespace.collection))) })
    }

    fn change_options<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: &'a Namespace,
        change: &'a OptionsChange<'a>,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let options = change(&options_of(&namespace.collection))?;
            self.record(cx, format!("options of {namespace}: {}", show(&options.to_document())))
        })
    }

    fn compact<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: Namespace,
        command: router::peer::CompactCommand,
    ) -> BoxFuture<'a, Result<router::Compacted>> {
        Box::pin(async move {
            self.record(cx, format!("compact {namespace} {command:?}"))?;
            Ok(router::Compacted { bytes: 4_096, skipped: Vec::new() })
        })
    }

    fn convert_to_capped<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: Namespace,
        limits: CappedLimits,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.record(cx, format!("convert {namespace} to {limits:?}")) })
    }

    fn list_collections<'a>(
        &'a self,
        cx: &'a OperationContext,
        database: &'a str,
    ) -> BoxFuture<'a, Result<Vec<CollectionInfo>>> {
        Box::pin(async move {
            self.record(cx, format!("listCollections {database}"))?;
            let info = |name: &str| CollectionInfo {
                name: name.to_owned(),
                uuid: [7; 16],
                options: options_of(name),
                view: None,
            };
            Ok(vec![info("cities"), info("users")])
        })
    }

    fn list_databases<'a>(&'a self, cx: &'a OperationContext) -> BoxFuture<'a, Result<Vec<DatabaseInfo>>> {
        Box::pin(async move {
            self.record(cx, "listDatabases".to_owned())?;
            let info =
                |name: &str, size_on_disk_bytes| DatabaseInfo { name: name.to_owned(), size_on_disk_bytes };
            Ok(vec![info("shop", 3 << 20), info("test", 1 << 20)])
        })
    }

    fn create_indexes<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: CreateIndexesCommand,
    ) -> BoxFuture<'a, Result<CreateIndexesReply>> {
        Box::pin(async move {
            let describe = |index: &IndexSpec<()>| {
                let mut options = index.definition();
                ["v", "key", "name", "unique"].iter().for_each(|name| drop(options.remove(name)));
                let options = if options.is_empty() { String::new() } else { format!(" {}", show(&options)) };
                let unique = flag("unique", index.options.unique);
                format!("{{{} {}{unique}{options}}}", index.name, show(&index.key_document()))
            };
            let indexes: Vec<String> = command.indexes.iter().map(describe).collect();
            self.record(cx, format!("createIndexes {} {}", command.namespace, indexes.join(" ")))?;
            let num_indexes_after = 1 + indexes.len();
            Ok(CreateIndexesReply { num_indexes_before: 1, num_indexes_after, created_collection: false })
        })
    }

    fn list_indexes<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: Namespace,
    ) -> BoxFuture<'a, Result<Vec<IndexSpec>>> {
        Box::pin(async move {
            self.record(cx, format!("listIndexes {namespace}"))?;
            let mut indexes = vec![IndexSpec::id_index()];
            if namespace.collection == "cities" {
                let options = IndexOptions { sparse: true, ..IndexOptions::default() };
                indexes.push(IndexSpec { name: "area_1".to_owned(), options, ..IndexSpec::id_index() });
            }
            Ok(indexes)
        })
    }

    fn change_index<'a>(
        &'a self,
        cx: &'a OperationContext,
        command: ChangeIndexCommand,
    ) -> BoxFuture<'a, Result<ChangedIndex>> {
        Box::pin(async move {
            let ChangeIndexCommand { namespace, index, change, dry_run } = command;
            self.record(cx, format!("collMod {namespace} {index:?} {change:?}{}", flag("dryRun", dry_run)))?;
            let before = IndexOptions { expire_after_s: Some(100), ..IndexOptions::default() };
            let mut after = before.clone();
            after.expire_after_s = change.expire_after_s.or(after.expire_after_s);
            after.hidden = change.hidden.unwrap_or(after.hidden);
            after.prepare_unique = change.prepare_unique.unwrap_or(after.prepare_unique);
            after.unique = change.unique && !dry_run;
            Ok(ChangedIndex { before, after })
        })
    }

    fn drop_indexes<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: Namespace,
        selector: IndexSelector,
    ) -> BoxFuture<'a, Result<usize>> {
        Box::pin(async move {
            self.record(cx, format!("dropIndexes {namespace} {selector:?}"))?;
            Ok(2)
        })
    }

    fn change_search_indexes<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: &'a Namespace,
        change: SearchIndexChange,
    ) -> BoxFuture<'a, Result<Vec<SearchIndexRecord>>> {
        Box::pin(async move {
            self.record(cx, format!("changeSearchIndexes {namespace} {change:?}"))?;
            let SearchIndexChange::Create(indexes) = change else { return Ok(Vec::new()) };
            let index = |(name, kind, definition)| SearchIndexRecord {
                id: "5f".to_owned(),
                name,
                kind,
                version: 0,
                definition,
            };
            Ok(indexes.into_iter().map(index).collect())
        })
    }
}

impl ShardingBackend for Recorder {
    fn set_shard_count<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: &'a Namespace,
        count: router::ShardCount,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.record(cx, format!("{} shards of {namespace}", count.shards)) })
    }

    fn choose_key<'a>(
        &'a self,
        cx: &'a OperationContext,
        request: router::KeyRequest,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.record(
                cx,
                format!("place {} by {:?}, pinned: {}", request.namespace, request.path, request.is_pinned),
            )
        })
    }

    fn key_candidates(&self) -> router::KeyCandidates {
        router::KeyCandidates { records: self.key_candidates.lock().clone(), replicas: 3, may_spread: true }
    }

    fn explain_keys(&self) -> Vec<String> {
        vec!["a.b is placed by user: an administrator has chosen that".to_owned()]
    }

    fn shard_collection<'a>(
        &'a self,
        cx: &'a OperationContext,
        request: ShardRequest,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.record(cx, format!("shardCollection {}", describe_sharding(&request))) })
    }

    fn reshard_collection<'a>(
        &'a self,
        cx: &'a OperationContext,
        request: ShardRequest,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.record(cx, format!("reshardCollection {}", describe_sharding(&request))) })
    }

    fn abort_reshard<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: &'a Namespace,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.record(cx, format!("abort reshard {namespace}")) })
    }

    fn pause_reshard<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: &'a Namespace,
        paused: bool,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move { self.record(cx, format!("pause reshard {namespace} {paused}")) })
    }

    fn split_shard<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: &'a Namespace,
        shard: &'a ShardSelector,
        into: u32,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            self.record(cx, format!("split {namespace} {} into {into}", describe_shard(shard)))
        })
    }

    fn merge_shards<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: &'a Namespace,
        first: &'a ShardSelector,
        last: &'a ShardSelector,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(async move {
            let (first, last) = (describe_shard(first), describe_shard(last));
            self.record(cx, format!("merge {namespace} {first} to {last}"))
        })
    }

    fn move_shard<'a>(
        &'a self,
        cx: &'a OperationContext,
        namespace: &'a Namespace,
        shard: &'a ShardSelector,
        to: &'a str,
    ) -> BoxFuture<'a, Result<()>> {
        Box::pin(
            async move { self.record(cx, format!("move {namespace} {} to {to}", describe_shard(shard))) },
        )
    }

    fn cancel_move<'a>(
        &'a self,
        namespace: &'a Namespace,
        shard: &'a ShardSelector,
    ) -> BoxFuture<'a, Result<String>> {
        Box::pin(async move {
            let what = format!("cancel the move of {namespace} {}", describe_shard(shard));
            self.record(&OperationContext::default(), what)?;
            Ok("n1".to_owned())
        })
    }
}
