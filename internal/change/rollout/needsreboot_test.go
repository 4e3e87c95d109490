package rollout

import "testing"

func TestARevisionRebootsNodesOnlyForWhatARefreshCannotApply(t *testing.T) {
	play(t, planOfAsked(wavesAndMethod), `
		ask revision=latest select=c1:
			set kernel_args=nosmt => [[c1]] | reboot
			set kernel_args=nosmt, dies => [] | done
			promote 2 => [] | done
			reports files.needs=reboot => [[c1]] | reboot
			reports files.needs=reboot, hold, edit => [[c1]] | refresh
		ask revision=latest select=c1, overlay site /a, set system_overlays=site, boots, hold:
			overlay site /b => [[c1]] | reboot
			overlay site /a warewulf=4.6 => [[c1]] | reboot
			overlay site /a comment=new => [[c1]] | refresh
			overlay other /b => [[c1]] | refresh
	`)
}
