executable('workloads',
    'workloads.c', '../unit/memory_cluster.c', '../../src/cli/bench/keys.c',
    '../../src/cli/bench/reply_scanner.c', '../../src/cli/bench/requests.c', id_headers,
    include_directories: [src_inc, include_directories('../unit')],
    link_with: [sennit_core, unit_support],
)

observed = ['server_new', 'server_on_client_data', 'server_peer_received', 'server_on_job_done',
            'server_end_iteration']
wraps = []
foreach name : observed
    wraps += '-Wl,--wrap=' + name
endforeach
executable('steps',
    'steps.c', '../unit/memory_cluster.c', id_headers,
    include_directories: [src_inc, include_directories('../unit')],
    link_args: wraps,
    link_with: [sennit_core, unit_support],
)
