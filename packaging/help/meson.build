# Generates the sample config file, the man pages and the shell completion from the help of the
# finished binary. README.md explains how.
if not meson.can_run_host_binaries()
    warning('The build cannot run sennit, so it generates no man pages and no shell completion.')
    subdir_done()
endif

help_files = {
    'sennit.conf': get_option('datadir') / 'sennit',
    'sennit.1': get_option('mandir') / 'man1',
    'sennit.conf.5': get_option('mandir') / 'man5',
    'sennit': get_option('datadir') / 'bash-completion/completions',
    '_sennit': get_option('datadir') / 'zsh/site-functions',
    'sennit.fish': get_option('datadir') / 'fish/vendor_completions.d',
}
help_names = []
help_dirs = []
foreach name, dir : help_files
    help_names += name
    help_dirs += dir
endforeach

alias_target('help-files', custom_target('man pages and completion',
    output: help_names,
    command: [find_program('python3'), '-B', files('generate.py'), sennit, '@OUTDIR@'],
    depend_files: files('completion.py', 'help_text.py', 'man_pages.py', 'sennit.1.in',
        'sennit.conf.5.in'),
    install: true,
    install_dir: help_dirs,
))
