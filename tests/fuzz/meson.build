# Each line gives a fuzz target's name and source files. The target's corpus is in corpus/<name>/.
fuzz_targets = [
    ['acl', 'acl_fuzz.c'],
    ['archive', ['archive_fuzz.c', 'replay_stubs.c']],
    ['causal', 'causal_fuzz.c'],
    ['cli', 'cli_fuzz.c'],
    ['client', 'client_fuzz.c'],
    ['commands', 'commands_fuzz.c'],
    ['compression', 'compression_fuzz.c'],
    ['config', 'config_fuzz.c'],
    ['context', 'context_fuzz.c'],
    ['convert', 'convert_fuzz.c'],
    ['copy', 'copy_fuzz.c'],
    ['crdt', 'crdt_fuzz.c'],
    ['dump', 'dump_fuzz.c'],
    ['frame', 'frame_fuzz.c'],
    ['gzip', ['gzip_fuzz.c', '../../src/migrate/file/gzip.c']],
    ['http', ['http_fuzz.c', '../unit/http/fixture.c']],
    ['json', 'json_fuzz.c'],
    ['json_document', 'json_document_fuzz.c'],
    ['json_path', 'json_path_fuzz.c'],
    ['json_text', 'json_text_fuzz.c'],
    ['manifest', 'manifest_fuzz.c'],
    ['merge', 'merge_fuzz.c'],
    ['object', 'object_fuzz.c'],
    ['pack', 'pack_fuzz.c'],
    ['paxos', 'paxos_fuzz.c'],
    ['peer', 'peer_fuzz.c'],
    ['effect', 'effect_fuzz.c'],
    ['raft_msg', 'raft_msg_fuzz.c'],
    ['ranges', 'ranges_fuzz.c'],
    ['rdb_file', 'rdb_file_fuzz.c'],
    ['records', 'records_fuzz.c'],
    ['replication', 'replication_fuzz.c'],
    ['reshard_batch', 'reshard_batch_fuzz.c'],
    ['resp', 'resp_fuzz.c'],
    ['script', 'script_fuzz.c'],
    ['text', 'text_fuzz.c'],
    ['users', 'users_fuzz.c'],
    ['wal', 'wal_fuzz.c'],
]

# This is a static library so that a target can define its own check_failed() without a link error.
fuzz_support = static_library('fuzz_support',
    '../unit/check_abort.c', '../unit/mem_test_alloc.c', 'heap_snapshot.c', 'host_stubs.c',
    '../unit/memory_cluster.c', 'fuzz_cluster.c', id_headers,
    include_directories: [src_inc, include_directories('../unit')],
    c_args: '-D_GNU_SOURCE',
)

# The code under test that is not part of the core.
fuzz_host_sources = []
foreach name : [
    'backup/archive/encrypted_engine',
    'backup/archive/format1/catalog', 'backup/archive/format1/generation',
    'backup/archive/format1/record', 'backup/archive/generation_state', 'backup/archive/replay',
    'backup/archive/segment_record', 'backup/archive/spans', 'libclient/output/timestamp',
    'backup/objects/frame', 'backup/objects/s3/text',
    'cli/bench/reply_scanner', 'cli/feed/cursor_file', 'host/config/config',
    'host/config/config_edit', 'host/config/config_hint', 'host/config/config_parse',
    'host/config/config_problems', 'host/config/extra_ports',
    'host/config/redis_directive', 'host/config/text_file',
    'host/disk/members_file', 'host/os/clock', 'host/os/entropy',
    'libclient/job_mode', 'libclient/manifest',
    'libclient/publish_file', 'libclient/resp_client', 'migrate/convert/convert',
    'migrate/convert/convert_network', 'migrate/convert/convert_read',
    'migrate/convert/convert_settings', 'migrate/convert/convert_state',
    'migrate/convert/convert_users', 'migrate/convert/user_denials', 'migrate/convert/user_rules',
    'migrate/source/psync_decoder', 'migrate/source/address', 'mirror/feed/parse',
    'mirror/feed/streams', 'mirror/legacy/cursor', 'mirror/target/plan', 'mirror/target/record',
]
    fuzz_host_sources += '../../src/' + name + '.c'
endforeach
fuzz_host = static_library('fuzz_host', fuzz_host_sources, id_headers,
    include_directories: src_inc,
    c_args: fuzzer_args + ['-D_GNU_SOURCE'],
)

fuzzers = []
foreach t : fuzz_targets
    fuzzers += executable('fuzz_' + t[0], t[1], id_headers,
        include_directories: [src_inc, include_directories('../unit')],
        link_with: [sennit_core, fuzz_host, fuzz_support],
        dependencies: t[0] == 'gzip' ? [lua, zlib] : lua,
        c_args: fuzzer_args + ['-D_GNU_SOURCE'],
        link_args: ['-fsanitize=fuzzer'] + (t[0] == 'convert' ? ['-Wl,--wrap=convert_path'] : []),
    )
endforeach
alias_target('fuzzers', fuzzers)
