executable('workloads',
    'workloads.c', '../unit/memory_cluster.c', '../../src/cli/bench/keys.c',
    '../../src/cli/bench/reply_scanner.c', '../../src/cli/bench/requests.c', id_headers,
    include_directories: [src_inc, include_directories('../unit')],
    link_with: [sennit_core, unit_support],
)
