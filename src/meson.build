# Each module that does no I/O adds its files to core_sources. List a new module here.
core_sources = []
subdir('base')
subdir('resp')
subdir('wire')
subdir('crdt')
subdir('script')
subdir('tree')
subdir('data')
subdir('acl')
subdir('store')
subdir('wal')
subdir('replication/raft')
subdir('replication/multi')
subdir('replication/paxos')
subdir('meta')
subdir('shard')
subdir('context')
subdir('peer')
subdir('route')
subdir('txn')
subdir('feed')
subdir('pubsub')
subdir('controller')
subdir('admin')
subdir('client')
subdir('http')
subdir('server')
core_sources += id_headers

# Debian 12 has no llhttp, the successor of this library.
http_parser = cc.find_library('http_parser', has_headers: 'http_parser.h')

core = {
    'include_directories': src_inc,
    'dependencies': [xxhash, lua, libcrypto, libm, http_parser, zstd, pcre2],
    'pic': false,
}
# The release build's server does not link this library. Line numbers are enough for the tests and the
# quick build, and take less time to compile and link than full debug information.
test_args = get_option('b_sanitize') == 'none' and get_option('optimization') != '0' ? ['-g1'] : []
# Only the code under test gets the fuzzer's coverage counters, because they slow everything down.
fuzzer_args = get_option('fuzzers') ? ['-fsanitize=fuzzer-no-link'] : []
sennit_core = static_library('sennit_core', core_sources,
    c_args: fuzzer_args + test_args,
    build_by_default: false, # An optimized server does not link this library.
    kwargs: core,
)

# The host, the simulator and the command-line tools each define their own list of sources.
subdir('host')
subdir('sim')
subdir('libclient')
subdir('mirror')
subdir('backup')
subdir('migrate')
subdir('cli')
main_sources = files('main.c')
