/**
 * `overlayd completion`: prints shell scripts that call overlayd for the completion candidates
 * (candidates.ts).
 */
import { Argument } from 'commander';
import type { Command } from 'commander';
import { verb } from './client-command.ts';
import type { CliContext } from './context.ts';

type Shell = 'bash' | 'zsh' | 'fish';

/** The hidden command that the scripts call with the words up to the cursor. */
export const COMPLETE = '__complete';
/** An output line of that command, which tells the shell to complete file names. */
export const FILES = ':files';

export function completionCommand(context: CliContext): Command {
  return verb('completion', 'print a shell completion script', [
    'overlayd completion bash > /etc/bash_completion.d/overlayd',
    'overlayd completion zsh > "${fpath[1]}/_overlayd"',
    'overlayd completion fish > ~/.config/fish/completions/overlayd.fish',
  ])
    .addArgument(
      new Argument('<SHELL>', 'the shell to print the script for').choices(['bash', 'zsh', 'fish']),
    )
    .action((shell: Shell) => context.out(SCRIPTS[shell], 'verbatim'));
}

/** The scripts never expand candidates, because other hosts choose these names. */
const SCRIPTS: Readonly<Record<Shell, string>> = {
  bash: `# overlayd completion for bash
_overlayd() {
  local word rest
  COMPREPLY=()
  while IFS=$'\\t' read -r word rest; do
    if [[ $word == ${FILES} ]]; then compopt -o default; else COMPREPLY+=("$word"); fi
  done < <(overlayd ${COMPLETE} "\${COMP_WORDS[@]:1:COMP_CWORD}" 2>/dev/null)
}
complete -F _overlayd overlayd
`,
  zsh: `#compdef overlayd
_overlayd() {
  local line
  local -a candidates shown
  for line in "\${(@f)$(overlayd ${COMPLETE} "\${(@)words[2,CURRENT]}" 2>/dev/null)}"; do
    if [[ $line == ${FILES} ]]; then _files; return; fi
    [[ -n $line ]] || continue
    candidates+=("\${line%%$'\\t'*}")
    shown+=("\${line/$'\\t'/  -- }")
  done
  compadd -l -d shown -a -- candidates
}
if [[ \${funcstack[1]} == _overlayd ]]; then _overlayd "$@"; else compdef _overlayd overlayd; fi
`,
  fish: `# overlayd completion for fish
function __overlayd_complete
  set -l words (commandline -opc)
  set -l current (commandline -ct)
  for line in (overlayd ${COMPLETE} $words[2..-1] "$current" 2>/dev/null)
    if test "$line" = ${FILES}
      __fish_complete_path "$current"
    else
      echo $line
    end
  end
end
complete -c overlayd -f -a '(__overlayd_complete)'
`,
};
