# Each line gives a fuzz target's name and source files. The target's corpus is in corpus/<name>/.
fuzz_targets = [
    ['acl', 'acl_fuzz.c'],
    ['causal', 'causal_fuzz.c'],
    ['commands', 'commands_fuzz.c'],
    ['compression', 'compression_fuzz.c'],
    ['config',
        ['config_fuzz.c', '../../src/host/config/config.c', '../../src/host/config/config_edit.c',
            '../../src/host/config/config_hint.c', '../../src/host/config/config_parse.c',
            '../../src/host/config/config_problems.c', '../../src/host/config/redis_directive.c',
            '../../src/host/config/text_file.c']],
    ['context', 'context_fuzz.c'],
    ['copy', 'copy_fuzz.c'],
    ['crdt', 'crdt_fuzz.c'],
    ['dump', 'dump_fuzz.c'],
    ['frame', 'frame_fuzz.c'],
    ['http', ['http_fuzz.c', '../unit/http/rig.c']],
    ['json', 'json_fuzz.c'],
    ['manifest', ['manifest_fuzz.c', '../../src/cli/backup/manifest.c']],
    ['merge', 'merge_fuzz.c'],
    ['pack', 'pack_fuzz.c'],
    ['paxos', 'paxos_fuzz.c'],
    ['effect', 'effect_fuzz.c'],
    ['raft_msg', 'raft_msg_fuzz.c'],
    ['ranges', 'ranges_fuzz.c'],
    ['rdb_file', 'rdb_file_fuzz.c'],
    ['replication', ['replication_fuzz.c', '../../src/cli/migrate/stream.c']],
    ['reshard_batch', 'reshard_batch_fuzz.c'],
    ['resp', 'resp_fuzz.c'],
    ['script', 'script_fuzz.c'],
    ['users', 'users_fuzz.c'],
    ['wal', 'wal_fuzz.c'],
]

# This is a static library so that a target can define its own check_failed() without a link error.
fuzz_support = static_library('fuzz_support',
    '../unit/check_abort.c', '../unit/mem_test_alloc.c',
    include_directories: src_inc,
)

fuzzers = []
foreach t : fuzz_targets
    fuzzers += executable('fuzz_' + t[0], t[1],
        include_directories: [src_inc, include_directories('../unit')],
        link_with: [sennit_core, fuzz_support],
        dependencies: lua,
        c_args: fuzzer_args + ['-D_GNU_SOURCE'],
        link_args: '-fsanitize=fuzzer',
    )
endforeach
alias_target('fuzzers', fuzzers)
