import tap from 'tap';
import { chooseMode, knownRefusal } from '../../../../agent/datapath/fast-path/mode.ts';

const MACHINE = { arch: 'x64', kernelVersion: '#1 SMP PREEMPT_DYNAMIC Debian 6.1.158-1' };
const CONFIG = { io: undefined };

void tap.test('a configured mode wins over the default of the cluster', async (t) => {
  t.equal(chooseMode(undefined, false).mode, 'local');
  t.equal(
    chooseMode(undefined, false, { keyringFile: '/keys' }).reason,
    'the default in a cluster with a keyring',
  );
  t.equal(chooseMode(undefined, true).mode, 'on');
  t.equal(chooseMode('local', true).mode, 'local');
  t.equal(chooseMode('off', true).mode, 'off');
  t.equal(chooseMode('on', false).mode, 'on');
});

void tap.test('machines and options that rule the fast path out are named', async (t) => {
  t.equal(knownRefusal(CONFIG, MACHINE), undefined);
  t.equal(knownRefusal(CONFIG, { ...MACHINE, arch: 'arm64' }), undefined);
  t.match(knownRefusal(CONFIG, { ...MACHINE, arch: 'riscv64' }), { reason: /riscv64/ });
  t.match(knownRefusal(CONFIG, { ...MACHINE, kernelVersion: '#1 SMP PREEMPT_RT' }), { reason: /PREEMPT_RT/ });
  t.match(knownRefusal({ ...CONFIG, io: 'dgram' }, MACHINE), { reason: /"io" is dgram/ });
});
