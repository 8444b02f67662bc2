project('sennit', 'c',
    version: '0.2.0',
    license: 'Apache-2.0',
    meson_version: '>=1.0.0',
    default_options: [
        'c_std=c17',
        'buildtype=release',
        'optimization=2',
        'debug=true',
        'warning_level=3',
        'werror=true',
        'b_ndebug=false',
    ],
)

cc = meson.get_compiler('c')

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
if get_option('slow_checks')
    add_project_arguments('-DSENNIT_CHECK_SLOW', language: 'c')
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
lua = dependency('lua5.1', include_type: 'system')
lua_bit = dependency('lua5.1-bitop', include_type: 'system', static: true)
lmdb = cc.find_library('lmdb', has_headers: 'lmdb.h')
threads = dependency('threads')
libm = cc.find_library('m')
libcrypto = dependency('libcrypto')

src_inc = include_directories('src')

# Prints the index of names and docs/commands.md from the table of commands.
commands_md = executable('commands-md', 'tools/commands_md.c',
    include_directories: src_inc,
    native: true,
)

subdir('src')

# The executables are defined here and not in src/, so that they land in the build root.
executable('sennit',
    [main_sources, host_sources, cli_sources],
    include_directories: src_inc,
    c_args: whole + ['-D_GNU_SOURCE',
        '-DSENNIT_VERSION="@0@"'.format(meson.project_version())],
    link_args: whole,
    link_with: server_core,
    dependencies: [libuv, liburing, lmdb, libcrypto, threads, libm],
    install: true,
)

executable('sennit-sim',
    sim_sources,
    include_directories: src_inc,
    link_with: sennit_core,
)

subdir('tests')
