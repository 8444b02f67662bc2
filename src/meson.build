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

sennit_core = static_library('sennit_core',
    core_sources,
    include_directories: src_inc,
    dependencies: [xxhash, lua, lua_bit, libcrypto, libm],
    pic: false,
)

# The server is optimized as a whole, which takes some percent off each request and half a minute to build;
# the tests, which are many, link what is compiled once.
whole = []
if cc.get_id() == 'gcc' and get_option('b_sanitize') == 'none' and get_option('whole')
    whole = ['-O3', '-flto=auto']
endif
server_core = sennit_core
if whole.length() > 0
    server_core = static_library('server_core',
        core_sources,
        include_directories: src_inc,
        dependencies: [xxhash, lua, lua_bit, libcrypto, libm],
        c_args: whole,
        pic: false,
    )
endif

# The two worlds and the command line; each sets its own list.
subdir('host')
subdir('sim')
subdir('cli')
main_sources = files('main.c')
