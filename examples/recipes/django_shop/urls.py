from django.contrib.auth.models import User
from django.http import HttpResponse
from django.urls import path


def sign_up(request, name):
    User.objects.update_or_create(username=name)
    return HttpResponse(status=201)


urlpatterns = [path("users/<name>", sign_up)]
