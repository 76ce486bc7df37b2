/** Short histories that have broken a promise. Most are shrunk from random ones. */

export const CASES: readonly (readonly [title: string, history: string])[] = [
  [
    'the removal of a former name does not expel the renamed host',
    'cluster 1 a b; create a red; run b red box1; rename b b2; wait 15; tidy a b',
  ],
  [
    'an update of another option on the other side does not turn deny off',
    'cluster 1 a b; create a red mesh=true; run a red box1; wait 12; cut b; update b red mesh=false; wait 15; update a red policy=deny',
  ],
  [
    'an update that repeats a value wins against an earlier one on the other side',
    'cluster 1 a b; create b red; wait 12; cut b; update a red policy=deny; update b red policy=off',
  ],
  [
    'twins give their first containers different addresses',
    'cluster 1 a b c d; cut c d; create a red; run a red box1; create c red; run c red box2',
  ],
  [
    'a restarted host does not remove a network that an absent host uses',
    'cluster 1 a b; create a red; run b red box1; wait 12; cut b; restart a; rm a red',
  ],
  [
    'a reinstalled creator waits for the existing pool',
    'cluster 1 a b; create a red; wait 3; run b red box1 2; wait 12; reinstall a; cut a; run a red box2',
  ],
  [
    'a host that is alone uses the network that it creates',
    'cluster 1 a b; kill a; wait 15; create b red; run b red box1',
  ],
  [
    'a standby starts a container after the only user of a network has failed',
    'cluster 1 a b c; create a red; run a red box1; wait 15; kill a; wait 15; run b red box2',
  ],
  [
    'a laptop that was offline takes the network from no worker',
    'cluster 1 a b w; create a red; run w red box1; wait 12; cut a; wait 110; heal; wait 70; cut b; wait 110',
  ],
  [
    'a worker that returns keeps its container and its rules',
    'cluster 1 a w; create a red policy=labels; rules a red 80; run w red box1; wait 12; cut w; wait 110',
  ],
  [
    'a damaged rule file opens no container',
    'cluster 1 a; create a red policy=labels; rules a red 80; run a red box1; damage a',
  ],
  [
    'a worker that restarts while it asks for addresses can ask again',
    'cluster 41 a b w; create a red; run b red box1 10; run b red box2; backup w; run w red box3; cut a; rm a red; down w red; run w red box4; restart w',
  ],
  [
    'a worker that returns keeps the rules and options that were set on it',
    'cluster 1 a w; create a red; wait 12; cut w; rules w red 80; update w red policy=deny; wait 110',
  ],
  [
    'a founder returns from a backup that knows no member',
    'cluster 1 a; backup a; join a b; wait 12; restore a',
  ],
  [
    'a restored host with a slow clock is heard by a peer that has restarted',
    'cluster 1 a b; create a red; run a red box1; run b red box2; wait 12; backup b; wait 20; restart b; wait 12; kill b; restart a; clock b -3600; restore b; clock b 0; wait 15; run b red box3',
  ],
  [
    'a restored host gets addresses although it has once started with a fast clock',
    'cluster 1 a b; create a red; run b red box1; wait 12; backup b; clock b 5184000; restart b; clock b 0; wait 12; restore b; wait 80; run b red box2 200',
  ],
  [
    'a restored host with a slow clock repeats no epoch',
    'cluster 1 a b; create a red; run b red box1; wait 12; backup b; clock b -3600; restart b; run b red box2 150; run b red box3 180; wait 12; restore b; wait 80; run b red box4 200; run a red box5 100',
  ],
  [
    'a removal counts although its author is removed by a host that has missed it',
    'cluster 1 a b c e; cut c; retire a e; wait 40; retire c a',
  ],
];
