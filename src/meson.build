# Each folder below the worlds adds its files to core_sources; a new one is one more line here.
core_sources = []
subdir('base')
subdir('resp')
subdir('wire')
subdir('crdt')
subdir('script')
subdir('tree')
subdir('data')
subdir('store')
subdir('wal')
subdir('raft')
subdir('causal')
subdir('paxos')
subdir('meta')
subdir('shard')
subdir('reactor')
subdir('peer')
subdir('route')
subdir('txn')
subdir('channel')
subdir('steward')
subdir('admin')
subdir('client')
subdir('server')

core = {
    'include_directories': src_inc,
    'dependencies': [xxhash, lua, libcrypto, libm],
    'pic': false,
}
sennit_core = static_library('sennit_core', core_sources, kwargs: core)

# The two worlds and the command line; each sets its own list.
subdir('host')
subdir('sim')
subdir('cli')
main_sources = files('main.c')
