# SPDX-License-Identifier: Apache-2.0
# Installs the config file, the systemd units, the monitoring files and the manual.
prefix = get_option('prefix')
confdir = prefix / get_option('sysconfdir') / 'sennit'
sharedir = prefix / get_option('datadir') / 'sennit'
docdir = prefix / get_option('datadir') / 'doc' / 'sennit'

if meson.can_run_host_binaries() # Otherwise no sample is generated.
    meson.add_install_script('install-config.sh', sharedir / 'sennit.conf', confdir / 'sennit.conf')
endif

units = {
    'sennit.service': {
        'description': 'sennit key-value store',
        'config': 'sennit',
        'state': 'sennit',
    },
    'sennit@.service': {
        'description': 'sennit key-value store (%i)',
        'config': '%i',
        'state': 'sennit-%i',
    },
}
in_home = prefix.startswith('/home/') or prefix.startswith('/root/')
foreach name, values : units
    configure_file(
        input: 'systemd/sennit.service.in',
        output: name,
        configuration: values + {
            'bindir': prefix / get_option('bindir'),
            'confdir': confdir,
            'protect_home': in_home ? 'read-only' : 'yes',
        },
        install_dir: 'lib/systemd/system',
    )
endforeach
install_data('systemd/sysusers.conf', rename: 'sennit.conf', install_dir: 'lib/sysusers.d')

install_data('monitoring/sennit.rules.yml', 'monitoring/grafana-dashboard.json',
    install_dir: sharedir,
)
install_subdir('../docs', strip_directory: true, install_dir: docdir)
install_data('../CHANGELOG.md', '../NOTICE', '../SECURITY.md', install_dir: docdir)
