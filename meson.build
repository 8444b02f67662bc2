project('sennit', 'c',
    version: '0.5.0',
    license: 'Apache-2.0',
    meson_version: '>=1.0.0',
    default_options: [
        'buildtype=release',
        'optimization=2',
        'debug=true',
        'warning_level=3',
        'werror=true',
        'b_ndebug=false',
    ],
)

cc = meson.get_compiler('c')
if not cc.version().version_compare({'gcc': '>= 16', 'clang': '>= 22'}.get(cc.get_id(), '< 0'))
    error('sennit needs GCC 16 or Clang 22 or later, but found @0@ @1@.'.format(cc.get_id(),
        cc.version()), 'Set CC to such a compiler.')
endif

# The Meson of Debian 12 has no c_std=c23. The native programs generate code during the build.
foreach is_native : [false, true]
    add_project_arguments('-std=c23', language: 'c', native: is_native)
endforeach
add_project_arguments(
    '-Wconversion',
    '-Wshadow',
    '-Wswitch-enum',
    '-Wstrict-prototypes',
    '-Wmissing-prototypes',
    '-Wvla',
    '-fno-omit-frame-pointer',
    '-fvisibility=hidden',
    language: 'c',
)
if cc.get_id() == 'clang'
    # Integer constants are enumerators. In C23, Clang warns of each one beside a double.
    add_project_arguments('-Wno-enum-float-conversion', language: 'c')
endif
if get_option('slow_checks')
    add_project_arguments('-DSENNIT_CHECK_SLOW', language: 'c')
endif
if get_option('tests')
    add_project_arguments('-DSENNIT_MUTANTS', language: 'c') # See src/base/mutation.h.
endif

# __FILE__ in a failed check is then src/..., whatever the build directory is.
prefix_map = '-fmacro-prefix-map=@0@/='
add_project_arguments(
    cc.get_supported_arguments(
        prefix_map.format('..'),
        prefix_map.format(meson.project_source_root()),
    ),
    language: 'c',
)

xxhash = dependency('libxxhash').partial_dependency(compile_args: true, includes: true)
libuv = dependency('libuv')
liburing = dependency('liburing')
# In a static Lua, the linker can replace two functions: src/script/internals.h.
lua_package = dependency('lua5.1', 'lua-5.1', 'lua51', include_type: 'system')
lua_archive = cc.find_library('lua5.1', static: true, required: get_option('static_lua'))
is_lua_static = lua_archive.found()
lua_bitop = cc.find_library('lua5.1-bitop', static: is_lua_static)
if is_lua_static
    lua = declare_dependency(
        dependencies: [lua_package.partial_dependency(compile_args: true), lua_bitop, lua_archive,
            cc.find_library('m')],
        link_args: '-Wl,--wrap=luaS_newlstr,--wrap=luaC_step',
    )
else
    message('Lua is a shared library. See "A shared Lua" in docs/operations/install.md.')
    lua = declare_dependency(dependencies: [lua_package, lua_bitop, cc.find_library('m')])
endif
lmdb = cc.find_library('lmdb', has_headers: 'lmdb.h')
rocksdb = dependency('rocksdb', method: 'pkg-config')
lz4 = dependency('liblz4')
threads = dependency('threads')
libm = cc.find_library('m')
libcrypto = dependency('libcrypto')
libssl = dependency('libssl', version: '>= 3.0')
zstd = dependency('libzstd')
pcre2 = dependency('libpcre2-8')
zlib = dependency('zlib')
# libcurl is loaded at run time: src/backup/objects/s3/curl_library.h.
curl = dependency('libcurl')
foreach row : [['RocksDB', '7.8', rocksdb.version()], ['libcurl', '7.88', curl.version()]]
    if row[2].version_compare('<' + row[1])
        error('sennit needs @0@ @1@ or later, but found @2@.'.format(row[0], row[1], row[2]),
            'Install a newer version, or add its folder of .pc files to PKG_CONFIG_PATH.')
    endif
endforeach
curl = curl.partial_dependency(compile_args: true, includes: true)

src_inc = include_directories('src')

# Generates the hash table of command names for src/data.
command_index = executable('command-index', 'tools/command_index.c',
    include_directories: src_inc,
    native: true,
    override_options: ['b_sanitize=none'], # The search takes half a minute with a sanitizer.
)

# Generates the identifiers of the commands, errors and settings. Headers include the files in
# id_headers, so every target that includes a header above src/base lists them as sources.
table_ids = executable('table-ids', 'tools/table_ids.c',
    include_directories: src_inc,
    native: true,
    override_options: ['b_sanitize=none'],
)
id_headers = []

is_whole = get_option('b_sanitize') == 'none' and get_option('whole')

subdir('src')

# The executables are defined here and not in src/, so that they land in the build root.
server_sources = [main_sources, host_sources, libclient_sources, mirror_sources, backup_sources,
    migrate_sources, cli_sources, id_headers]
server_args = ['-D_GNU_SOURCE', '-DSENNIT_VERSION="@0@"'.format(meson.project_version())]
server = {
    'include_directories': src_inc,
    'dependencies': [libuv, liburing, lmdb, rocksdb, libssl, libcrypto, threads, libm, zstd, zlib,
        lz4, curl],
}

# The release build of the server uses link-time optimization, and the option "trained" adds a profile
# from a run of an instrumented build. Both are slow, so the test programs link the ordinary library.
server_core = sennit_core
whole = []
whole_link = []
by_profile = []
profile = []
if is_whole
    # GCC would clear and copy structs with x86 string instructions, which are slow to start.
    whole = ['-O3', '-flto=auto', '-USENNIT_MUTANTS']
    whole += cc.get_supported_arguments('-mstringop-strategy=libcall')
    # Debian's hardening flags, so that the tests and benchmarks run the code that the package ships.
    hardening = ['-fstack-protector-strong', '-U_FORTIFY_SOURCE', '-D_FORTIFY_SOURCE=2']
    whole += hardening
    whole_link = whole + '-Wl,-z,relro,-z,now'
    if cc.get_id() == 'clang'
        whole_link += '-fuse-ld=lld'
    endif
    trained = get_option('trained')
    if trained and not (cc.get_id() == 'gcc' and meson.can_run_host_binaries() and
            cc.links('int main(void) { return 0; }', args: '-fprofile-generate', name: 'profiling'))
        message('The training cannot run here or needs GCC, so the server gets no profile.')
        trained = false
    endif
    if trained
        counts = ['-dumpdir', 'profile/'] # both builds must give their functions the same names
        counting = counts + hardening # The profile fits only code with the same branches.
        counting += ['-O3', '-g0', '-w', '-fprofile-generate', '-fprofile-update=single']
        counting += '-USENNIT_MUTANTS'
        learner = executable('sennit-learner', server_sources,
            c_args: server_args + counting,
            link_args: '-fprofile-generate',
            link_whole: static_library('learner_core', core_sources, c_args: counting, kwargs: core),
            kwargs: server,
        )
        profile = custom_target('training',
            output: 'trained.h',
            command: [files('tools/train.sh'), learner, '@OUTPUT@'],
        )
        # Threads count without locks, so their counts need correction.
        by_profile = counts + ['-fprofile-use', '-fprofile-partial-training',
            '-fprofile-correction', '-include', 'trained.h']
        whole_link += '-w' # Warnings about paths that the training never took vary between runs.
    endif
    server_core = static_library('server_core', core_sources, profile,
        c_args: whole + by_profile,
        kwargs: core,
    )
endif

sennit = executable('sennit', server_sources, profile,
    c_args: server_args + whole + by_profile,
    link_args: whole_link,
    link_with: server_core,
    install: true,
    kwargs: server,
)

subdir('packaging/help')
subdir('packaging')

if not get_option('tests')
    subdir_done()
endif

# The simulator runs the tools. The release build's objects have no mutants, so it needs its own.
tool_sources = [libclient_sources, mirror_sources, backup_sources]
sim_tools = static_library('sim_tools', sim_tool_sources, sim_host_sources, id_headers,
    is_whole ? tool_sources : [],
    objects: is_whole ? [] : sennit.extract_objects(tool_sources),
    c_args: server_args + test_args + '-U_FORTIFY_SOURCE',
    include_directories: src_inc,
    dependencies: [libssl, libcrypto, threads, libm, zstd, curl],
    pic: false,
)
executable('sennit-sim',
    sim_sources, id_headers,
    c_args: test_args,
    include_directories: src_inc,
    link_args: sim_link_args,
    link_with: [sim_tools, sennit_core],
)

# Prints the tables from which tools/reference.sh generates docs/reference/.
executable('reference-tables',
    'tools/reference/tables.c', 'src/host/config/config.c', 'src/host/config/config_help.c',
    'src/host/config/extra_ports.c',
    'src/host/config/config_problems.c', 'src/host/config/redis_directive.c',
    'src/host/config/text_file.c', id_headers,
    include_directories: src_inc,
    link_with: sennit_core,
)

# The upper limit in the benchmarks: see bench/README.md.
executable('null-server', 'bench/null_server.c', c_args: '-D_GNU_SOURCE', include_directories: src_inc)

subdir('tests')
